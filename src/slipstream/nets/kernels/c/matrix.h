/* Views of strided matrices, copies between layouts, selection of rows, and orthogonal initialization. */

INLINE Matrix row_major(const float *at, Index rows, Index columns) {
    return (Matrix){(float *)at, rows, columns, columns, 1};
}

INLINE Matrix repeated(const float *row, Index rows, Index columns) {
    return (Matrix){(float *)row, rows, columns, 0, 1};
}

INLINE Matrix transposed(Matrix m) { return (Matrix){m.at, m.columns, m.rows, m.across, m.down}; }

/* At most `rows` by `columns` elements, from (row, column) on. An absent matrix stays absent. */
INLINE Matrix block(Matrix m, Index row, Index rows, Index column, Index columns) {
    float *at = m.at ? m.at + row * m.down + column * m.across : NULL;
    return (Matrix){at, least(rows, m.rows - row), least(columns, m.columns - column), m.down, m.across};
}

typedef float Four __attribute__((vector_size(16), aligned(4)));
#ifdef __clang__
#define SHUFFLE __builtin_shufflevector
#else
#define SHUFFLE(x, y, ...) __builtin_shuffle(x, y, (int __attribute__((vector_size(16)))){__VA_ARGS__})
#endif

INLINE void transpose_four(const float *from, Index from_step, float *to, Index to_step) {
    Four r[4];
    EACH(i, 4) r[i] = *(const Four *)(from + i * from_step);
    const Four low = SHUFFLE(r[0], r[1], 0, 4, 1, 5), low2 = SHUFFLE(r[2], r[3], 0, 4, 1, 5);
    const Four high = SHUFFLE(r[0], r[1], 2, 6, 3, 7), high2 = SHUFFLE(r[2], r[3], 2, 6, 3, 7);
    *(Four *)to = SHUFFLE(low, low2, 0, 1, 4, 5);
    *(Four *)(to + to_step) = SHUFFLE(low, low2, 2, 3, 6, 7);
    *(Four *)(to + 2 * to_step) = SHUFFLE(high, high2, 0, 1, 4, 5);
    *(Four *)(to + 3 * to_step) = SHUFFLE(high, high2, 2, 3, 6, 7);
}

/* Copy `from` into the top left corner of `to`. */
static void copy(Matrix from, Matrix to) {
    if (to.across != 1 && to.down == 1) from = transposed(from), to = transposed(to);
    Index rows = 0, columns = 0; /* of the corner that vectors copy */
    if (to.across == 1 && from.across == 1) {
        rows = from.rows, columns = from.columns / LANES * LANES;
        FOR(i, rows) for (Index j = 0; j < columns; j += LANES) {
            Vector x = load(from.at + i * from.down + j);
            __asm__("" ::: "memory"); /* keeps these short rows from becoming calls of memmove */
            store(to.at + i * to.down + j, x);
        }
    } else if (to.across == 1 && from.down == 1) {
        rows = from.rows / 4 * 4, columns = from.columns / 4 * 4;
        for (Index j = 0; j < columns; j += 4)
            for (Index i = 0; i < rows; i += 4)
                transpose_four(from.at + j * from.across + i, from.across, to.at + i * to.down + j, to.down);
    }
    for (Index j = columns; j < from.columns; j++)
        FOR(i, rows) to.at[i * to.down + j * to.across] = from.at[i * from.down + j * from.across];
    for (Index i = rows; i < from.rows; i++)
        FOR(j, from.columns) to.at[i * to.down + j * to.across] = from.at[i * from.down + j * from.across];
}

/* `m` as rows of `width` floats at `room`, padded with zeros. */
static Matrix pack(Matrix m, Index width, float *room) {
    const Matrix packed = row_major(room, m.rows, width);
    if (m.columns < width || !m.at) memset(room, 0, m.rows * width * sizeof(float));
    if (m.at) copy(m, packed);
    return packed;
}

/* Add the rows of a row-major matrix to `sums`, in order. */
static void add_rows(Matrix m, float *restrict sums) {
    Index j = 0;
    for (; j + 4 * LANES <= m.columns; j += 4 * LANES) {
        Vector held[4];
        EACH(v, 4) held[v] = load(sums + j + v * LANES);
        FOR(i, m.rows) EACH(v, 4) held[v] += load(m.at + i * m.down + j + v * LANES);
        EACH(v, 4) store(sums + j + v * LANES, held[v]);
    }
    const Index left = m.columns % (4 * LANES);
    if (left) FOR(i, m.rows) FOR(k, left) sums[j + k] += m.at[i * m.down + j + k];
}

/* out = x, or out += x with `add`. A single row of x is repeated. */
KERNEL(assign, Input x OF(R, N); Index add; Output out OF(M, N); Size R, N, M) {
    REQUIRE(a.R == a.M || a.R == 1);
    if (a.R == 1) a.x.rows = a.M, a.x.down = 0;
    if (!a.add) copy(a.x, a.out);
    else FOR(i, a.M) FOR(j, a.N) a.out.at[i * a.out.down + j * a.out.across] += a.x.at[i * a.x.down + j * a.x.across];
    return DONE;
}

KERNEL(sum_rows, Input x OF(M, N); float *sums OF(N); Size M, N) {
    REQUIRE(a.x.across == 1 || a.N == 1);
    memset(a.sums, 0, a.N * sizeof(float));
    add_rows(a.x, a.sums);
    return DONE;
}

/* out = x[rows]. A row of -1 is padding, and gets the first. */
KERNEL(take, const float *x OF(S, F); const int64_t *rows OF(N); float *out OF(N, F); Size S, F, N) {
    FOR(i, a.N) {
        const Index row = a.rows[i] < 0 ? 0 : a.rows[i];
        REQUIRE(row < a.S);
        FOR(j, a.F) a.out[i * a.F + j] = a.x[row * a.F + j];
    }
    return DONE;
}

KERNEL(take_flags, const bool *x OF(S, F); const int64_t *rows OF(N); bool *out OF(N, F); Size S, F, N) {
    FOR(i, a.N) {
        REQUIRE(a.rows[i] < a.S && a.S > 0);
        memcpy(a.out + i * a.F, a.x + (a.rows[i] < 0 ? 0 : a.rows[i]) * a.F, a.F);
    }
    return DONE;
}

/* Make the rows orthonormal, by modified Gram-Schmidt. */
KERNEL(orthonormalize, float *x OF(N, K); Size N, K) {
    REQUIRE(a.N <= a.K);
    FOR(i, a.N) {
        float *restrict row = a.x + i * a.K;
        FOR(j, i) {
            const float *other = a.x + j * a.K, overlap = dot_product(row, other, a.K);
            FOR(k, a.K) row[k] = fmaf(-overlap, other[k], row[k]);
        }
        const float scale = 1 / sqrtf(dot_product(row, row, a.K));
        FOR(k, a.K) row[k] *= scale;
    }
    return DONE;
}
