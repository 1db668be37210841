/* exp, log and tanh to a few ulp. They have no branches, so loops over them are vectorized, and NaN stays NaN. */

static const float LOG_2 = 0.693147181f, LOG_2PI = 1.837877066f;
static const float LOG_2_HIGH = 0.693145752f, LOG_2_LOW = 1.42860677e-6f; /* n LOG_2_HIGH is exact */

typedef union {
    float real;
    uint32_t bits;
} Word;

INLINE float clamp(float x, float low, float high) {
    x = x < low ? low : x;
    return x > high ? high : x;
}

/* For x = n log 2 + r: returns exp(r) - 1 by its Taylor series, and sets `power` to 2^n. */
INLINE float reduced_expm1(float x, float *power) {
    const float shift = 0x1.8p23f; /* adding it rounds to a whole number, which is then in the low bits */
    const Word shifted = {fmaf(x, 1 / LOG_2, shift)};
    const float n = shifted.real - shift, r = fmaf(n, -LOG_2_LOW, fmaf(n, -LOG_2_HIGH, x));
    *power = (Word){.bits = (shifted.bits + 127) << 23}.real;
    float series = fmaf(r, 1.f / 5040, 1.f / 720);
    series = fmaf(r, fmaf(r, series, 1.f / 120), 1.f / 24);
    series = fmaf(r, fmaf(r, series, 1.f / 6), 1.f / 2);
    return fmaf(r * r, series, r);
}

INLINE float exponential(float x) {
    float power;
    const float rest = reduced_expm1(clamp(x, -86, 88), &power), y = fmaf(rest, power, power);
    return x < -86 ? 0 : x > 88 ? INFINITY : y;
}

/* For x from -86 to 88. */
INLINE float exponential_minus_1(float x) {
    float power;
    const float rest = reduced_expm1(x, &power);
    return fmaf(rest, power, power - 1);
}

INLINE float hyperbolic_tangent(float x) {
    const float expm1 = exponential_minus_1(2 * clamp(x, -10, 10));
    return expm1 / (expm1 + 2);
}

INLINE float sigmoid(float x) { return fmaf(0.5f, hyperbolic_tangent(0.5f * x), 0.5f); }

/* Of a positive, normal x = 2^n m: log m = 2 artanh((m - 1) / (m + 1)). */
INLINE float logarithm(float x) {
    const uint32_t root_half = 0x3f3504f3, apart = (Word){x}.bits - root_half;
    const float n = (int32_t)apart >> 23, m = (Word){.bits = (apart & 0x7fffff) + root_half}.real;
    const float s = (m - 1) / (m + 1), q = s * s;
    const float series = fmaf(q, fmaf(q, fmaf(q, fmaf(q, 2.f / 9, 2.f / 7), 2.f / 5), 2.f / 3), 2);
    return fmaf(n, LOG_2, s * series) + (x - x);
}

/* Continuous actions: the raw sample, clipped to [-1, 1] and stretched to [low, high]. */
KERNEL(stretch, const float *x OF(N, F); const float *low, *high OF(F); float *out OF(N, F); Size N, F) {
    FOR(i, a.N) FOR(j, a.F) {
        const float fraction = (clamp(a.x[i * a.F + j], -1, 1) + 1) * 0.5f;
        a.out[i * a.F + j] = clamp(a.low[j] + fraction * (a.high[j] - a.low[j]), a.low[j], a.high[j]);
    }
    return DONE;
}

/* Observation normalization: (x - mean) scale, clipped. */
KERNEL(standardize, const float *x OF(N, F); const float *mean, *scale OF(F); double bound; float *out OF(N, F);
       Size N, F) {
    const float bound = a.bound;
    FOR(i, a.N) FOR(j, a.F) a.out[i * a.F + j] = clamp((a.x[i * a.F + j] - a.mean[j]) * a.scale[j], -bound, bound);
    return DONE;
}
