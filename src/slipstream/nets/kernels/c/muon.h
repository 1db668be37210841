/* Muon's step for one matrix; `store/muon.py` has the formulas.
 *
 * A Newton-Schulz step multiplies X by a polynomial of its Gram matrix A = X X^T. So all steps are made on the small A,
 * and X is multiplied once, by their product: an approximate A^(-1/2).
 */

enum { NEWTON_SCHULZ_STEPS = 5, SYMMETRIC_BLOCK = 32 };

/* out = a b, where that is symmetric. Only the blocks of the upper triangle are computed. */
static bool multiply_symmetric(Matrix a, Matrix b, Matrix out) {
    for (Index j = 0; j < out.columns; j += SYMMETRIC_BLOCK) {
        const Index rows = j + SYMMETRIC_BLOCK;
        if (!multiply(block(a, 0, rows, 0, a.columns), block(b, 0, b.rows, j, SYMMETRIC_BLOCK), ABSENT,
                      block(out, 0, rows, j, SYMMETRIC_BLOCK), false))
            return false;
    }
    FOR(i, out.rows) FOR(j, i) out.at[i * out.down + j] = out.at[j * out.down + i];
    return true;
}

/* out = factor x + diagonal I, for square matrices of one layout. */
static void scale_and_shift(Matrix x, float factor, float diagonal, Matrix out) {
    FOR(i, x.rows) {
        FOR(j, x.columns) out.at[i * x.down + j] = factor * x.at[i * x.down + j];
        out.at[i * x.down + i] += diagonal;
    }
}

/* Set `root` from `gram`, whose trace is at most 1. That and the two spare matrices are overwritten. */
static bool find_inverse_root(Matrix gram, Matrix step, Matrix spare, Matrix root) {
    FOR(k, NEWTON_SCHULZ_STEPS) {
        scale_and_shift(gram, 2.0315f, -4.7750f, spare);
        if (!multiply_symmetric(gram, spare, step)) return false;
        scale_and_shift(step, 1, 3.4445f, step);
        if (k && !multiply_symmetric(step, root, spare)) return false;
        copy(k ? spare : step, root);
        if (k + 1 == NEWTON_SCHULZ_STEPS) break;
        if (!multiply_symmetric(step, gram, spare) || !multiply_symmetric(spare, step, gram)) return false;
    }
    return true;
}

/* The direction from a gradient and the momentum before it. `out` is `scale` times a nearly orthogonal matrix. */
KERNEL(muon_direction, const float *gradient, *mean OF(M, N); double scale, min_norm; float *out OF(M, N); Size M, N) {
    const bool is_tall = a.M > a.N;
    const Index side = least(a.M, a.N), down = round_up(side, 16), area = side * down;
    float *room = allocate(4 * area + a.M * a.N);
    if (!room) return NO_MEMORY;
    Matrix square[4];
    EACH(i, 4) square[i] = (Matrix){room + i * area, side, side, down, 1};
    const Matrix gram = square[0], root = square[1], x = row_major(room + 4 * area, a.M, a.N);

    FOR(i, a.M * a.N) {
        const float g = a.gradient[i], ahead = fmaf(0.9f, fmaf(0.1f, g - a.mean[i], a.mean[i]) - g, g);
        x.at[i] = fabsf(ahead) < 1e-15f ? 0 : ahead; /* the products of less would be denormal */
    }
    const Matrix wide = is_tall ? transposed(x) : x;
    bool ok = multiply_symmetric(wide, transposed(wide), gram);
    if (ok) {
        double trace = 0;
        FOR(i, side) trace += gram.at[i * down + i];
        const double norm = sqrt(trace) > a.min_norm ? sqrt(trace) : a.min_norm;
        scale_and_shift(gram, 1 / (norm * norm), 0, gram);
        ok = find_inverse_root(gram, square[2], square[3], root);
        if (ok) scale_and_shift(root, a.scale / norm, 0, root);
    }
    ok = ok && multiply(is_tall ? x : root, is_tall ? root : x, ABSENT, row_major(a.out, a.M, a.N), false);
    deallocate(room);
    return ok ? DONE : NO_MEMORY;
}

KERNEL(muon, const float *gradient, *direction, *weights, *mean OF(N); float *new_weights, *new_mean OF(N);
       double rate; Size N) {
    const float rate = a.rate;
    INDEPENDENT FOR(i, a.N) {
        a.new_weights[i] = fmaf(-rate, a.direction[i], a.weights[i]);
        a.new_mean[i] = flushed(fmaf(0.1f, a.gradient[i] - a.mean[i], a.mean[i]));
    }
    return DONE;
}
