/* Matrix multiplication: out = start + a b.
 *
 * Each element adds its terms in order, by fused multiply-adds; vectors run along the rows of the result. So the
 * result does not depend on the layout, the tiling or the vector width, nor on whether zeros of `a` are skipped.
 */

enum {
    PANEL = LANES < 8 ? 16 : 2 * LANES, /* columns of a dense tile */
    DEPTH = 256,                        /* terms of a dense tile: its panel of `b` stays in the L1 cache */
    SIDE = 64,                          /* terms and columns of a sparse block: a word has a bit for each term */
    STRIP = 128,                        /* rows that use a sparse block before the next is packed */
    SPARSE_BELOW = LANES < 16 ? 70 : 40 /* per cent of nonzeros in `a` below which skipping is faster */
};

static const float ZEROS[SIDE];

/* A tile whose sums stay in registers. Where `a` has fewer rows, its last is computed again. */
INLINE void dense_tile(const Matrix *a, const Matrix *b, const Matrix *start, const Matrix *out, Index first,
                       const int rows, const int vectors) {
    Vector sums[8][PANEL / LANES];
    Index row[8];
    const Index last = a->rows - 1, across = a->across, down = b->down;
    EACH(i, rows) {
        row[i] = least(first + i, last) * a->down;
        EACH(v, vectors) sums[i][v] = load(start->at + least(first + i, last) * start->down + v * LANES);
    }
    const float *factors = a->at, *terms = b->at;
    Index left = a->columns;
    do {
        Vector term[PANEL / LANES];
        EACH(v, vectors) term[v] = load(terms + v * LANES);
        EACH(i, rows) {
            const Vector factor = splat(factors[row[i]]);
            EACH(v, vectors) sums[i][v] = vector_fma(factor, term[v], sums[i][v]);
        }
        factors += across, terms += down;
    } while (--left);
    float *const to = out->at;
    const Index to_down = out->down;
    EACH(i, rows) EACH(v, vectors) store(to + least(first + i, last) * to_down + v * LANES, sums[i][v]);
}

/* Each shape is a function of its own, or the compiler runs out of registers. */
#define TILE(name, rows, vectors) \
    static __attribute__((noinline)) Index name(const Matrix *a, const Matrix *b, const Matrix *start, \
                                                const Matrix *out, Index first) { \
        dense_tile(a, b, start, out, first, rows, vectors); \
        return rows; \
    }
TILE(narrow_tile, 8, 1)
TILE(tall_tile, 6, PANEL / LANES)
TILE(short_tile, 4, PANEL / LANES)

/* `start` and `out` are row-major, and their rows are whole vectors. */
static void multiply_dense(Matrix a, Matrix b, Matrix start, Matrix out) {
    float room[DEPTH * PANEL] ALIGNED;
    for (Index k = 0; k < a.columns; k += DEPTH, start = out)
        for (Index j = 0, width; j < out.columns; j += width) {
            width = out.columns - j >= PANEL ? PANEL : LANES;
            Matrix panel = block(b, k, DEPTH, j, width);
            const bool cached = b.down <= SIDE || a.rows <= 8; /* far-apart rows compete for few sets of the cache */
            if (b.across != 1 || panel.columns < width || !cached) panel = pack(panel, width, room);
            const Matrix factors = block(a, 0, a.rows, k, DEPTH), to = block(out, 0, a.rows, j, width);
            const Matrix from = start.at ? block(start, 0, a.rows, j, width) : repeated(ZEROS, a.rows, width);
            for (Index i = 0, left; (left = a.rows - i) > 0;)
                if (width < PANEL) i += narrow_tile(&factors, &panel, &from, &to, i);
                else if (left > 8 || left == 5 || left == 6) i += tall_tile(&factors, &panel, &from, &to, i);
                else i += short_tile(&factors, &panel, &from, &to, i);
        }
}

/* Each row of the result adds those rows of the block `b` for which its `bits` are set. */
static __attribute__((noinline)) void sparse_block(Matrix a, const uint64_t *bits, const float *b, Matrix start,
                                                   Matrix out) {
    if (!start.at) start = repeated(ZEROS, a.rows, SIDE);
    FOR(i, a.rows) {
        Vector sums[SIDE / LANES];
        EACH(v, SIDE / LANES) sums[v] = load(start.at + i * start.down + v * LANES);
        const float *factors = a.at + i * a.down;
        for (uint64_t left = bits[i]; left; left &= left - 1) {
            const uint64_t k = __builtin_ctzll(left);
            const Vector factor = splat(factors[k]);
            const float *terms = b + k * SIDE;
            __asm__("" : "+r"(terms)); /* keeps the address in one register for all the loads */
            EACH(v, SIDE / LANES) sums[v] = vector_fma(factor, load(terms + v * LANES), sums[v]);
        }
        EACH(v, SIDE / LANES) store(out.at + i * out.down + v * LANES, sums[v]);
    }
}

/* As `multiply_dense`, for a result of whole blocks. */
static void multiply_sparse(Matrix a, Matrix b, Matrix start, Matrix out) {
    float strip[STRIP * SIDE] ALIGNED, terms[SIDE * SIDE] ALIGNED;
    uint64_t bits[STRIP];
    for (Index i = 0; i < a.rows; i += STRIP)
        for (Index k = 0; k < a.columns; k += SIDE) {
            Matrix factors = block(a, i, STRIP, k, SIDE);
            if (a.across != 1 || a.down != SIDE || factors.columns < SIDE) factors = pack(factors, SIDE, strip);
            FOR(r, factors.rows) {
                uint64_t found = 0;
                EACH(v, SIDE / LANES) found |= nonzero_bits(load(factors.at + r * SIDE + v * LANES)) << v * LANES;
                bits[r] = found;
            }
            for (Index j = 0; j < out.columns; j += SIDE) {
                const Matrix to = block(out, i, STRIP, j, SIDE);
                Matrix rows = block(b, k, SIDE, j, SIDE);
                if (b.across != 1 || b.down != SIDE || rows.rows < SIDE) rows = pack(rows, SIDE, terms);
                sparse_block(factors, bits, rows.at, k ? to : block(start, i, STRIP, j, SIDE), to);
            }
        }
}

/* As `multiply_sparse`, for too few rows to repay packing `b`. It reads only the rows of `b` that count. */
static void multiply_sparse_rows(Matrix a, Matrix b, Matrix start, Matrix out) {
    FOR(i, a.rows) {
        float *sums = out.at + i * out.down;
        FOR(j, out.columns) sums[j] = start.at ? start.at[i * start.down + j] : 0;
        FOR(k, a.columns) {
            const float factor = a.at[i * a.down + k], *terms = b.at + k * b.down;
            if (factor == 0) continue;
            for (Index j = 0; j < out.columns; j += LANES)
                store(sums + j, vector_fma(splat(factor), load(terms + j), load(sums + j)));
        }
    }
}

/* Whether `b` is too large for the cache, and the few rows of `a` are mostly zeros. */
static bool has_sparse_rows(Matrix a, Matrix b) {
    if (a.rows > 16 || a.across != 1 || b.across != 1 || b.columns % LANES || b.rows * b.columns < 1 << 18) return false;
    Index nonzero = 0;
    FOR(i, a.rows) FOR(k, a.columns) nonzero += a.at[i * a.down + k] != 0;
    return nonzero < 2 * a.columns && 2 * nonzero < a.rows * a.columns;
}

/* Whether skipping the zeros of `a` pays, estimated from up to eight of its lines. */
static bool is_sparse(Matrix a) {
    if (a.rows < 12 || a.columns < 16) return false;
    if (a.across != 1) a = transposed(a);
    if (a.across != 1) return false;
    Index seen = 0;
    int nonzero = 0;
    for (Index i = 0; i < a.rows; i += (a.rows + 7) / 8, seen += least(a.columns, DEPTH))
        FOR(j, least(a.columns, DEPTH)) nonzero += a.at[i * a.down + j] != 0;
    return 100 * nonzero < SPARSE_BELOW * seen;
}

/* Any layouts. `start` may be absent, `out` itself, or one row with `down` 0. False without memory. */
static bool multiply(Matrix a, Matrix b, Matrix start, Matrix out, bool skip_zeros) {
    if (!out.rows || !out.columns) return true;
    if (!a.columns) a = repeated(ZEROS, out.rows, 1), b = (Matrix){(float *)ZEROS, 1, out.columns, 0, 0};
    if (b.across != 1 && a.rows <= 32 && 2 * a.rows < b.columns) { /* transposing a few rows costs less than `b` */
        const Matrix first = transposed(b);
        b = transposed(a), a = first, start = transposed(start), out = transposed(out);
    }
    const Matrix result = out;
    const Index width = round_up(out.columns, LANES);
    float *aside = NULL;
    if (out.across != 1 || out.columns != width || (start.at && start.across != 1)) {
        if (!(aside = allocate(out.rows * width))) return false;
        out = start.at ? (start = pack(start, width, aside)) : row_major(aside, out.rows, width);
    }
    Index sparse = 0;
    if (skip_zeros && has_sparse_rows(a, b)) {
        sparse = width;
        multiply_sparse_rows(a, b, start, out);
    } else if (skip_zeros && b.columns >= SIDE && is_sparse(a)) {
        sparse = b.columns / SIDE * SIDE;
        multiply_sparse(a, b, start, block(out, 0, out.rows, 0, sparse));
    }
    if (sparse < width)
        multiply_dense(a, block(b, 0, b.rows, sparse, width), block(start, 0, out.rows, sparse, width),
                       block(out, 0, out.rows, sparse, width));
    if (aside) copy(block(out, 0, out.rows, 0, result.columns), result);
    deallocate(aside);
    return true;
}

static const Matrix ABSENT;

/* out = x y + bias, or out += x y with `add`. `out` shares no memory with the others. */
KERNEL(product, Input x OF(M, K); Input y OF(K, N); OPTIONAL const float *bias OF(N); Index add; Output out OF(M, N);
       Size M, K, N) {
    REQUIRE(!a.add || !a.bias);
    return multiply(a.x, a.y, a.add ? a.out : repeated(a.bias, a.M, a.N), a.out, true) ? DONE : NO_MEMORY;
}
