/* The vector type of the products, and sums whose order does not depend on its width. */

typedef float Vector __attribute__((vector_size(4 * LANES)));
typedef float Unaligned __attribute__((vector_size(4 * LANES), aligned(4)));

#ifdef __clang__
#define EACH(i, n) _Pragma("clang loop unroll(full)") for (int i = 0; i < (n); i++)
#else
#define EACH(i, n) _Pragma("GCC unroll 16") for (int i = 0; i < (n); i++)
#endif

INLINE Index least(Index a, Index b) { return a < b ? a : b; }
INLINE Index round_up(Index n, Index step) { return (n + step - 1) / step * step; }
INLINE Vector load(const float *at) { return *(const Unaligned *)at; }
INLINE void store(float *at, Vector x) { *(Unaligned *)at = x; }
INLINE Vector splat(float x) { return x - (Vector){0}; }

/* a b + c, rounded once */
INLINE Vector vector_fma(Vector a, Vector b, Vector c) {
#ifdef VECTOR_FMA
    return VECTOR_FMA(a, b, c);
#else
    FOR(i, LANES) c[i] = fmaf(a[i], b[i], c[i]);
    return c;
#endif
}

/* A bit for each lane that is not zero. NaN is not, so that it reaches the result. */
INLINE uint64_t nonzero_bits(Vector x) {
#ifdef NONZERO_BITS
    return NONZERO_BITS(x);
#else
    uint64_t bits = 0;
    FOR(i, LANES) bits |= (uint64_t)(x[i] != 0) << i;
    return bits;
#endif
}

/* Uninitialized floats on a cache line, for `deallocate`; NULL without memory. */
static float *allocate(Index count) { return allocate_aligned(round_up(count + 1, 16) * sizeof(float)); }

enum { PARTIAL_SUMS = 32 };

/* Term i goes to partial sum i mod 32, and these are added by halves. */
static float dot_product(const float *x, const float *y, Index n) {
    float sums[PARTIAL_SUMS] ALIGNED = {0};
    Vector lanes[PARTIAL_SUMS / LANES] = {0};
    Index at = 0;
    for (; at + PARTIAL_SUMS <= n; at += PARTIAL_SUMS)
        EACH(v, PARTIAL_SUMS / LANES)
            lanes[v] = vector_fma(load(x + at + v * LANES), load(y + at + v * LANES), lanes[v]);
    EACH(v, PARTIAL_SUMS / LANES) store(sums + v * LANES, lanes[v]);
    FOR(i, n - at) sums[i] = fmaf(x[at + i], y[at + i], sums[i]);
    EACH(step, 5) FOR(i, 16 >> step) sums[i] += sums[i + (16 >> step)];
    return sums[0];
}

KERNEL(dot, const float *x, *y OF(N); Size N) { return VALUE(dot_product(a.x, a.y, a.N)); }
