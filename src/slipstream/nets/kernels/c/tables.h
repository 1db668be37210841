/* The rows of tables, packed without their padding; `nets/torsos/table/module.py` defines the network.
 *
 * Observation n has the packed rows from starts[n] to starts[n + 1], and `slots` has each one's place in its table.
 */

#define ROWS_OF(i, n) for (Index i = a.starts[n]; i < a.starts[n + 1]; i++)
#define AT(matrix, row, column) (matrix).at[(row) * (matrix).down + (column) * (matrix).across]

static bool starts_fit(const int64_t *starts, Index S, Index N, Index M) {
    if (S != N + 1 || starts[0] != 0 || starts[N] != M) return false;
    FOR(n, N) if (starts[n] > starts[n + 1]) return false;
    return true;
}

static bool indices_fit(const int64_t *indices, Index count, Index end) {
    FOR(i, count) if (indices[i] < 0 || indices[i] >= end) return false;
    return true;
}

/* Write `mark` into `out` at the cells of the rows that are padding in `obs`. */
KERNEL(mark_padding, const float *obs OF(N, F); const int64_t *cells OF(R, C); Index tested; double padding, mark;
       float *out OF(N, F); Size N, F, R, C) {
    REQUIRE(a.tested <= a.C && indices_fit(a.cells, a.R * a.C, a.F));
    FOR(n, a.N) FOR(r, a.R) {
        const int64_t *cells = a.cells + r * a.C;
        Index c = 0;
        while (c < a.tested && a.obs[n * a.F + cells[c]] == (float)a.padding) c++;
        if (c == a.tested) FOR(j, a.C) a.out[n * a.F + cells[j]] = a.mark;
    }
    return DONE;
}

/* Copy the rows that are not padding, and set log(1 + their number) of each observation. */
KERNEL(pack_rows, const float *obs OF(N, F); const int64_t *cells OF(R, C); Index tested; double padding;
       float *rows OF(M, C); int64_t *slots OF(M); int64_t *starts OF(S); Output log_counts OF(N, O);
       Size N, F, R, C, M, S, O) {
    REQUIRE(a.M >= a.N * a.R && a.S == a.N + 1 && a.O == 1 && a.tested <= a.C && indices_fit(a.cells, a.R * a.C, a.F));
    const float padding = a.padding;
    Index m = a.starts[0] = 0;
    FOR(n, a.N) {
        const float *obs = a.obs + n * a.F;
        FOR(r, a.R) {
            float *restrict row = a.rows + m * a.C;
            int present = 0;
            FOR(c, a.C) present |= ((row[c] = obs[a.cells[r * a.C + c]]) != padding) & (c < a.tested);
            a.slots[m] = r;
            m += present;
        }
        a.starts[n + 1] = m;
        AT(a.log_counts, n, 0) = logarithm(1 + m - a.starts[n]);
    }
    return DONE;
}

/* out = f(sums), with sums = x weight^T + the biases of each row's observation. `sums` may be `out`. */
KERNEL(rows_forward, const float *x OF(M, I); const float *weight OF(O, I); const float *biases OF(N, O);
       const int64_t *starts OF(S); Index activation; float *sums, *out OF(M, O); Size M, I, O, N, S) {
    REQUIRE(starts_fit(a.starts, a.S, a.N, a.M));
    float *room = allocate(a.I * round_up(a.O, LANES));
    if (!room) return NO_MEMORY;
    const Matrix packed = pack(transposed(row_major(a.weight, a.O, a.I)), round_up(a.O, LANES), room);
    const Matrix weight = block(packed, 0, a.I, 0, a.O);
    bool done = true;
    for (Index n = 0; done && n < a.N;) { /* some observations at a time, so that their rows stay in the cache */
        const Index first = a.starts[n];
        for (; n < a.N && a.starts[n] < first + BATCH; n++)
            ROWS_OF(i, n) FOR(j, a.O) a.sums[i * a.O + j] = a.biases[n * a.O + j];
        const Matrix sums = row_major(a.sums + first * a.O, a.starts[n] - first, a.O);
        done = multiply(row_major(a.x + first * a.I, sums.rows, a.I), weight, sums, sums, false);
        apply_activation((Activation){.kind = a.activation}, sums.at, a.out + first * a.O, sums.rows * a.O);
    }
    deallocate(room);
    return done ? DONE : NO_MEMORY;
}

/* Backpropagate `grad`, the gradient of `out`, which is overwritten. */
KERNEL(rows_backward, const float *x OF(M, I); const float *weight OF(O, I); const int64_t *starts OF(S);
       Index activation; const float *sums, *out OF(M, O); float *grad OF(M, O); float *by_weight OF(O, I);
       float *by_biases OF(N, O); OPTIONAL float *by_x OF(M, I); Size M, I, O, S, N) {
    REQUIRE(starts_fit(a.starts, a.S, a.N, a.M));
    memset(a.by_biases, 0, a.N * a.O * sizeof(float));
    FOR(n, a.N) {
        const Index first = a.starts[n] * a.O, size = a.starts[n + 1] * a.O - first;
        float *restrict by_bias = a.by_biases + n * a.O;
        through_activation((Activation){.kind = a.activation}, a.sums + first, a.out + first, a.grad + first, size);
        ROWS_OF(i, n) FOR(j, a.O) by_bias[j] += a.grad[i * a.O + j];
    }
    const Matrix x = row_major(a.x, a.M, a.I), grad = row_major(a.grad, a.M, a.O);
    bool done = multiply(transposed(x), grad, ABSENT, transposed(row_major(a.by_weight, a.O, a.I)), false);
    if (a.by_x) done &= multiply(grad, row_major(a.weight, a.O, a.I), ABSENT, row_major(a.by_x, a.M, a.I), false);
    return done ? DONE : NO_MEMORY;
}

/* The mean and then the maximum of each observation's rows; both are 0 without rows. */
KERNEL(pool_rows, const float *x OF(M, H); const int64_t *starts OF(S); Output pools OF(N, P); Size M, H, S, N, P) {
    REQUIRE(starts_fit(a.starts, a.S, a.N, a.M) && a.P == 2 * a.H && a.pools.across == 1);
    FOR(n, a.N) {
        float *restrict mean = &AT(a.pools, n, 0), *restrict top = mean + a.H;
        const Index count = a.starts[n + 1] - a.starts[n];
        FOR(j, a.H) mean[j] = 0, top[j] = count ? -INFINITY : 0;
        ROWS_OF(i, n) FOR(j, a.H) {
            const float value = a.x[i * a.H + j];
            mean[j] += value;
            top[j] = value > top[j] ? value : top[j];
        }
        if (count) FOR(j, a.H) mean[j] /= (float)count;
    }
    return DONE;
}

/* Set the gradient of the rows, or `add` to it. The first row that reaches a maximum gets all of its gradient. */
KERNEL(pool_backward, const float *x OF(M, H); const int64_t *starts OF(S); Input pools, by_pools OF(N, P); Index add;
       float *by_x OF(M, H); Size M, H, S, N, P) {
    REQUIRE(starts_fit(a.starts, a.S, a.N, a.M) && a.P == 2 * a.H && a.pools.across == 1);
    float *restrict by_mean = allocate(2 * a.H);
    if (!by_mean) return NO_MEMORY;
    float *restrict by_top = by_mean + a.H;
    FOR(n, a.N) {
        const float *top = &AT(a.pools, n, a.H), count = a.starts[n + 1] - a.starts[n];
        if (!count) continue;
        FOR(j, a.H) by_mean[j] = AT(a.by_pools, n, j) / count, by_top[j] = AT(a.by_pools, n, a.H + j);
        if (!a.add) memset(a.by_x + a.starts[n] * a.H, 0, (a.starts[n + 1] - a.starts[n]) * a.H * sizeof(float));
        ROWS_OF(i, n) {
            float *restrict by_row = a.by_x + i * a.H;
            FOR(j, a.H) {
                const float left = by_top[j], taken = a.x[i * a.H + j] == top[j] ? left : 0;
                by_row[j] += by_mean[j] + taken;
                by_top[j] = left - taken;
            }
        }
    }
    deallocate(by_mean);
    return DONE;
}

/* Put each row's outputs at its `places`; padding gets those of its observation in `of_padding`. */
KERNEL(unpack_rows, const float *of_rows OF(M, K); const int64_t *slots OF(M); const int64_t *starts OF(S);
       const int64_t *places OF(R, K); Input of_padding OF(N, K); Output out OF(N, P); Size M, K, S, R, N, P) {
    REQUIRE(starts_fit(a.starts, a.S, a.N, a.M) && indices_fit(a.slots, a.M, a.R));
    REQUIRE(indices_fit(a.places, a.R * a.K, a.P));
    FOR(n, a.N) FOR(k, a.K) {
        FOR(r, a.R) AT(a.out, n, a.places[r * a.K + k]) = AT(a.of_padding, n, k);
        ROWS_OF(i, n) AT(a.out, n, a.places[a.slots[i] * a.K + k]) = a.of_rows[i * a.K + k];
    }
    return DONE;
}

KERNEL(unpack_backward, Input by_out OF(N, P); const int64_t *slots OF(M); const int64_t *starts OF(S);
       const int64_t *places OF(R, K); float *by_rows OF(M, K); Output by_padding OF(N, K); Size N, P, M, S, R, K) {
    REQUIRE(starts_fit(a.starts, a.S, a.N, a.M) && indices_fit(a.places, a.R * a.K, a.P));
    FOR(n, a.N) FOR(k, a.K) {
        Index i = a.starts[n];
        float sum = 0;
        FOR(r, a.R) {
            const float grad = AT(a.by_out, n, a.places[r * a.K + k]);
            if (i < a.starts[n + 1] && a.slots[i] == r) a.by_rows[i++ * a.K + k] = grad;
            else sum += grad;
        }
        REQUIRE(i == a.starts[n + 1]);
        AT(a.by_padding, n, k) = sum;
    }
    return DONE;
}

#undef ROWS_OF
#undef AT
