/* Optimizer steps, as torch.optim makes them. Each reads one version and writes the next, which may be the same
 * memory, so a step is also the copy into the next slot of the parameter store.
 */

#ifdef __clang__
#define INDEPENDENT _Pragma("clang loop vectorize(assume_safety)")
#else
#define INDEPENDENT _Pragma("GCC ivdep")
#endif

/* The moments of dead units would decay to denormal numbers, which are slow; CPUs flush those in different ways. */
INLINE float flushed(float x) { return fabsf(x) < 1e-32f ? 0 : x; }

static double power(double base, Index exponent) {
    double found = 1;
    for (; exponent > 0; exponent /= 2, base = base < 1e-20 ? 0 : base * base)
        if (exponent % 2) found *= base;
    return found;
}

/* Step number `count`, with betas of 0.9 and 0.999. */
KERNEL(adam, const float *gradient, *weights, *mean, *square OF(N); float *new_weights, *new_mean, *new_square OF(N);
       double count, rate, epsilon; Size N) {
    REQUIRE(a.count >= 1 && a.count < 1e18);
    const float step_size = a.rate / (1 - power(0.9, a.count)), correction = 1 / sqrt(1 - power(0.999, a.count));
    const float epsilon = a.epsilon;
    INDEPENDENT FOR(i, a.N) {
        const float g = a.gradient[i], mean = flushed(fmaf(0.1f, g - a.mean[i], a.mean[i]));
        const float square = flushed(fmaf(0.001f * g, g, 0.999f * a.square[i]));
        a.new_weights[i] = fmaf(-step_size, mean / fmaf(sqrtf(square), correction, epsilon), a.weights[i]);
        a.new_mean[i] = mean, a.new_square[i] = square;
    }
    return DONE;
}

KERNEL(rmsprop, const float *gradient, *weights, *square OF(N); float *new_weights, *new_square OF(N);
       double rate, decay, epsilon; Size N) {
    const float rate = a.rate, decay = a.decay, rest = 1 - a.decay, epsilon = a.epsilon;
    INDEPENDENT FOR(i, a.N) {
        const float g = a.gradient[i], square = flushed(fmaf(rest * g, g, decay * a.square[i]));
        a.new_weights[i] = fmaf(-rate, g / (sqrtf(square) + epsilon), a.weights[i]);
        a.new_square[i] = square;
    }
    return DONE;
}

KERNEL(sgd, const float *gradient, *weights OF(N); float *new_weights OF(N); double rate; Size N) {
    const float rate = a.rate;
    INDEPENDENT FOR(i, a.N) a.new_weights[i] = fmaf(-rate, a.gradient[i], a.weights[i]);
    return DONE;
}

/* Polyak averaging: target + tau (weights - target). */
KERNEL(polyak, const float *weights, *target OF(N); float *new_target OF(N); double tau; Size N) {
    const float tau = a.tau;
    INDEPENDENT FOR(i, a.N) a.new_target[i] = fmaf(tau, a.weights[i] - a.target[i], a.target[i]);
    return DONE;
}

KERNEL(any_nonzero, const float *x OF(N); Size N) {
    Index i = 0;
    while (i + LANES <= a.N && !nonzero_bits(load(a.x + i))) i += LANES;
    while (i < a.N && a.x[i] == 0) i++;
    return VALUE(i < a.N);
}
