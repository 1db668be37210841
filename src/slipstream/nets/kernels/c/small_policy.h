/* The one block of a small policy without tables, with other weights in each row; see `nets/small/blocks.py`. */

/* y = A x + a + C tanh(B x + b). [A; B], [a; b] and C begin at the offsets `first`, `bias` and `second`. */
KERNEL(small_policy, const float *x OF(N, I); const float *weights OF(N, W); Index first, bias, second, units;
       float *y OF(N, O); Size N, I, W, O) {
    const Index width = a.O + a.units;
    REQUIRE(a.first >= 0 && a.bias >= 0 && a.second >= 0 && a.units >= 0 && a.units <= a.W);
    REQUIRE(a.first + width * a.I <= a.W && a.bias + width <= a.W && a.second + a.O * a.units <= a.W);
    float *restrict sums = allocate(width);
    if (!sums) return NO_MEMORY;
    FOR(n, a.N) {
        const float *weights = a.weights + n * a.W, *x = a.x + n * a.I;
        FOR(j, width) {
            float sum = weights[a.bias + j];
            FOR(i, a.I) sum = fmaf(weights[a.first + j * a.I + i], x[i], sum);
            sums[j] = sum;
        }
        FOR(u, a.units) sums[a.O + u] = hyperbolic_tangent(sums[a.O + u]);
        FOR(o, a.O) {
            float sum = sums[o];
            FOR(u, a.units) sum = fmaf(weights[a.second + o * a.units + u], sums[a.O + u], sum);
            a.y[n * a.O + o] = sum;
        }
    }
    deallocate(sums);
    return DONE;
}
