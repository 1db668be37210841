/* The activation functions and their gradients. */

enum { IDENTITY, TANH, RELU, SILU, GELU, GELU_BY_TANH, ELU, SELU, LEAKY_RELU, RELU6, SIGMOID };

typedef struct {
    Index kind;
    double factor; /* of the negative side of ELU and LEAKY_RELU; not negative, so that outputs keep their sign */
} Activation;

static const float SELU_SCALE = 1.050700987f, SELU_FLOOR = 1.758099341f;
static const float GELU_LINEAR = 1.595769122f, GELU_CUBIC = 0.07135481627f; /* sqrt(8 / pi), and 0.044715 times that */

/* Whether the gradient cannot be computed from the outputs. */
INLINE bool needs_sums(Activation f) { return f.kind == SILU || f.kind == GELU || f.kind == GELU_BY_TANH; }

/* Of the standard normal distribution. It is 0 far out, where products with it would be subnormal, and so slow. */
INLINE float normal_density(float x) { return fabsf(x) > 8 ? 0 : 0.3989422804f * exponential(-0.5f * x * x); }

/* The probability of a standard normal number below x, within 1e-7 (Abramowitz and Stegun 1964, 26.2.17). */
INLINE float normal_probability(float x) {
    const float t = 1 / fmaf(0.2316419f, fabsf(x), 1);
    float series = fmaf(t, fmaf(t, 1.330274429f, -1.821255978f), 1.781477937f);
    series = fmaf(t, fmaf(t, series, -0.356563782f), 0.319381530f);
    const float tail = normal_density(x) * t * series;
    return x < 0 ? tail : 1 - tail;
}

/* GELU's approximation of that probability, and its derivative. */
INLINE float gelu_gate(float x) { return sigmoid(x * fmaf(GELU_CUBIC, x * x, GELU_LINEAR)); }
INLINE float gelu_gate_slope(float x) {
    return gelu_gate(x) * (1 - gelu_gate(x)) * fmaf(3 * GELU_CUBIC, x * x, GELU_LINEAR);
}

/* `sums` may be `y`. */
static void apply_activation(Activation f, const float *sums, float *y, Index n) {
    const float factor = f.factor;
    if (sums != y) memcpy(y, sums, n * sizeof(float));
    if (f.kind == TANH) FOR(i, n) y[i] = hyperbolic_tangent(y[i]);
    if (f.kind == RELU) FOR(i, n) y[i] = y[i] < 0 ? 0 : y[i];
    if (f.kind == SILU) FOR(i, n) y[i] *= sigmoid(y[i]);
    if (f.kind == GELU) FOR(i, n) y[i] *= normal_probability(y[i]);
    if (f.kind == GELU_BY_TANH) FOR(i, n) y[i] *= gelu_gate(y[i]);
    if (f.kind == ELU) FOR(i, n) y[i] = y[i] > 0 ? y[i] : factor * exponential_minus_1(clamp(y[i], -20, 0));
    if (f.kind == SELU)
        FOR(i, n) y[i] = y[i] > 0 ? SELU_SCALE * y[i] : SELU_FLOOR * exponential_minus_1(clamp(y[i], -20, 0));
    if (f.kind == LEAKY_RELU) FOR(i, n) y[i] *= y[i] > 0 ? 1 : factor;
    if (f.kind == RELU6) FOR(i, n) y[i] = clamp(y[i], 0, 6);
    if (f.kind == SIGMOID) FOR(i, n) y[i] = sigmoid(y[i]);
}

static void through_activation(Activation f, const float *sums, const float *y, float *restrict gradient, Index n) {
    const float factor = f.factor;
    if (f.kind == TANH) FOR(i, n) gradient[i] *= fmaf(-y[i], y[i], 1);
    if (f.kind == RELU) FOR(i, n) gradient[i] = y[i] <= 0 ? 0 : gradient[i];
    if (f.kind == SILU) FOR(i, n) gradient[i] *= fmaf(sigmoid(sums[i]), 1 - y[i], y[i]);
    if (f.kind == GELU) FOR(i, n) gradient[i] *= fmaf(sums[i], normal_density(sums[i]), normal_probability(sums[i]));
    if (f.kind == GELU_BY_TANH) FOR(i, n) gradient[i] *= fmaf(sums[i], gelu_gate_slope(sums[i]), gelu_gate(sums[i]));
    if (f.kind == ELU) FOR(i, n) gradient[i] *= y[i] > 0 ? 1 : y[i] + factor;
    if (f.kind == SELU) FOR(i, n) gradient[i] *= y[i] > 0 ? SELU_SCALE : y[i] + SELU_FLOOR;
    if (f.kind == LEAKY_RELU) FOR(i, n) gradient[i] *= y[i] > 0 ? 1 : factor;
    if (f.kind == RELU6) FOR(i, n) gradient[i] = ((y[i] <= 0) | (y[i] >= 6)) ? 0 : gradient[i];
    if (f.kind == SIGMOID) FOR(i, n) gradient[i] *= y[i] * (1 - y[i]);
}

/* y = f(sums). `sums` may be `y`. */
KERNEL(activate, Index kind; double factor; const float *sums OF(N); float *y OF(N); Size N) {
    apply_activation((Activation){a.kind, a.factor}, a.sums, a.y, a.N);
    return DONE;
}

/* Pass a gradient through the activation that gave `y`, in place, and set the gradient of the biases before it. */
KERNEL(activate_backward, Index kind; double factor; const float *sums, *y OF(N, C); float *gradient OF(N, C);
       OPTIONAL float *by_bias OF(C); Size N, C) {
    through_activation((Activation){a.kind, a.factor}, a.sums, a.y, a.gradient, a.N * a.C);
    if (!a.by_bias) return DONE;
    memset(a.by_bias, 0, a.C * sizeof(float));
    add_rows(row_major(a.gradient, a.N, a.C), a.by_bias);
    return DONE;
}
