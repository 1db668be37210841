/* Random numbers as a function of a key and a counter: SplitMix64 (Steele et al. 2014). */

INLINE uint64_t mix(uint64_t x) {
    x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9;
    x = (x ^ x >> 27) * 0x94d049bb133111eb;
    return x ^ x >> 31;
}

INLINE uint64_t random_bits(Key key, Index counter) { return mix(mix(key) + (counter + 1) * 0x9e3779b97f4a7c15); }

/* In [0, 1). */
INLINE double random_fraction(Key key, Index counter) { return (random_bits(key, counter) >> 11) * 0x1p-53; }

/* A standard normal number by Box-Muller: sqrt(-2 log u) sin(angle), the angle uniform in [-pi/2, pi/2]. */
INLINE float normal_from(uint32_t first, uint32_t second) {
    const float u = ((float)(int32_t)(first >> 1) + 0.5f) * 0x1p-31f;
    const float angle = (float)(int32_t)second * (1.570796327f * 0x1p-31f), q = angle * angle;
    float series = fmaf(q, fmaf(q, -1.f / 39916800, 1.f / 362880), -1.f / 5040);
    series = fmaf(q, fmaf(q, fmaf(q, series, 1.f / 120), -1.f / 6), 1);
    return sqrtf(-2 * logarithm(u)) * angle * series;
}

static void fill_normal(Key key, float *out, Index n) {
    enum { AT_ONCE = 64 }; /* the integers are made apart, as the second loop vectorizes better */
    uint32_t first[AT_ONCE], second[AT_ONCE];
    for (Index at = 0; at < n; at += AT_ONCE) {
        const Index count = least(AT_ONCE, n - at);
        FOR(i, count) {
            const uint64_t bits = random_bits(key, at + i);
            first[i] = bits >> 32, second[i] = bits;
        }
        FOR(i, count) out[at + i] = normal_from(first[i], second[i]);
    }
}

KERNEL(normal, Key key; float *out OF(N); Size N) {
    fill_normal(a.key, a.out, a.N);
    return DONE;
}

/* Uniform in [-bound, bound]. */
KERNEL(uniform, Key key; double bound; float *out OF(N); Size N) {
    FOR(i, a.N) a.out[i] = a.bound * (2 * random_fraction(a.key, i) - 1);
    return DONE;
}
