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

/* A tile whose sums stay in registers. Where `a` has fewer rows, its last is computed again and not stored. */
INLINE void dense_tile(Matrix a, Matrix b, Matrix start, Matrix out, const int rows, const int vectors) {
    Vector sums[8][PANEL / LANES];
    Index row[8];
    EACH(i, rows) {
        const Index r = least(i, a.rows - 1);
        row[i] = r * a.down;
        EACH(v, vectors) sums[i][v] = start.at ? load(start.at + r * start.down + v * LANES) : splat(0);
    }
    const float *factors = a.at, *terms = b.at;
    for (Index left = a.columns; left; left--, factors += a.across, terms += b.down) {
        Vector term[PANEL / LANES];
        EACH(v, vectors) term[v] = load(terms + v * LANES);
        EACH(i, rows) {
            const Vector factor = splat(factors[row[i]]);
            EACH(v, vectors) sums[i][v] = vector_fma(factor, term[v], sums[i][v]);
        }
    }
    EACH(i, rows) if (i < a.rows) EACH(v, vectors) store(out.at + i * out.down + v * LANES, sums[i][v]);
}

/* `start` and `out` are row-major, and their rows are whole vectors. */
static void multiply_dense(Matrix a, Matrix b, Matrix start, Matrix out) {
    float room[DEPTH * PANEL] ALIGNED;
    for (Index k = 0; k == 0 || k < a.columns; k += DEPTH, start = out)
        for (Index j = 0, width; j < out.columns; j += width) {
            width = out.columns - j >= PANEL ? PANEL : LANES;
            Matrix panel = block(b, k, DEPTH, j, width);
            const bool cached = b.down <= SIDE || a.rows <= 8; /* far-apart rows compete for few sets of the cache */
            if (b.across != 1 || panel.columns < width || !cached) panel = pack(panel, width, room);
            for (Index i = 0, rows; i < a.rows; i += rows) {
                const Index left = a.rows - i;
                rows = width < PANEL ? 8 : left > 4 && left != 7 && left != 8 ? 6 : 4;
                const Matrix factors = block(a, i, rows, k, DEPTH);
                const Matrix from = block(start, i, rows, j, width), to = block(out, i, rows, j, width);
                if (rows == 8) dense_tile(factors, panel, from, to, 8, 1);
                else if (rows == 6) dense_tile(factors, panel, from, to, 6, PANEL / LANES);
                else dense_tile(factors, panel, from, to, 4, PANEL / LANES);
            }
        }
}

/* Each row of the result adds those rows of the block `b` for which its `bits` are set. */
static void sparse_block(Matrix a, const uint64_t *bits, const float *b, Matrix start, Matrix out) {
    FOR(i, a.rows) {
        Vector sums[SIDE / LANES];
        EACH(v, SIDE / LANES) sums[v] = start.at ? load(start.at + i * start.down + v * LANES) : splat(0);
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
            const Matrix factors = pack(block(a, i, STRIP, k, SIDE), SIDE, strip);
            FOR(r, factors.rows) {
                bits[r] = 0;
                EACH(v, SIDE / LANES) bits[r] |= nonzero_bits(load(strip + r * SIDE + v * LANES)) << v * LANES;
            }
            for (Index j = 0; j < out.columns; j += SIDE) {
                const Matrix to = block(out, i, STRIP, j, SIDE);
                pack(block(b, k, SIDE, j, SIDE), SIDE, terms);
                sparse_block(factors, bits, terms, k ? to : block(start, i, STRIP, j, SIDE), to);
            }
        }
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
    const Index sparse = skip_zeros && b.columns >= SIDE && is_sparse(a) ? b.columns / SIDE * SIDE : 0;
    if (sparse) multiply_sparse(a, b, start, block(out, 0, out.rows, 0, sparse));
    if (sparse < width)
        multiply_dense(a, block(b, 0, b.rows, sparse, width), block(start, 0, out.rows, sparse, width),
                       block(out, 0, out.rows, sparse, width));
    if (aside) copy(block(out, 0, out.rows, 0, result.columns), result);
    free(aside);
    return true;
}

static const Matrix ABSENT;

INLINE Matrix repeated(const float *row, Index rows, Index columns) {
    return (Matrix){(float *)row, rows, columns, 0, 1};
}

/* out = x y + bias, or out += x y with `add`. `out` shares no memory with the others. */
KERNEL(product, Input x OF(M, K); Input y OF(K, N); OPTIONAL const float *bias OF(N); Index add; Output out OF(M, N);
       Size M, K, N) {
    REQUIRE(!a.add || !a.bias);
    return multiply(a.x, a.y, a.add ? a.out : repeated(a.bias, a.M, a.N), a.out, true) ? DONE : NO_MEMORY;
}
