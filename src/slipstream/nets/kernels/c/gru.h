/* The recurrence of a GRU over a rollout. A row of gates is reset, update and candidate, as in torch. */

/* `gates` come as the inputs' contribution with its bias, and leave activated; `sums` get the state's contribution.
 * `state` is advanced in place; `before` keeps it as each step saw it, which is zero where an episode starts.
 */
KERNEL(gru_forward, const float *recurrent OF(G, H); const float *bias OF(G); const bool *starts OF(T, B);
       float *gates, *sums OF(T, B, G); float *state OF(B, H); float *before, *outputs OF(T, B, H); Size G, H, T, B) {
    const Index H = a.H;
    REQUIRE(a.G == 3 * H);
    Matrix weights = transposed(row_major(a.recurrent, a.G, H));
    float *room = a.T > 2 ? allocate(a.G * H) : NULL; /* one transposition serves all steps */
    if (room) weights = pack(weights, a.G, room);
    bool done = true;
    for (Index t = 0; done && t < a.T; t++) {
        FOR(b, a.B) if (a.starts[t * a.B + b]) memset(a.state + b * H, 0, H * sizeof(float));
        memcpy(a.before + t * a.B * H, a.state, a.B * H * sizeof(float));
        const Matrix sums = row_major(a.sums + t * a.B * a.G, a.B, a.G);
        done = multiply(row_major(a.state, a.B, H), weights, repeated(a.bias, a.B, a.G), sums, false);
        FOR(b, a.B) {
            float *restrict g = a.gates + (t * a.B + b) * a.G, *restrict hidden = a.state + b * H;
            const float *own = sums.at + b * a.G;
            FOR(j, 2 * H) g[j] = sigmoid(g[j] + own[j]);
            FOR(j, H) g[2 * H + j] = hyperbolic_tangent(fmaf(g[j], own[2 * H + j], g[2 * H + j]));
            FOR(j, H) hidden[j] = fmaf(g[H + j], hidden[j] - g[2 * H + j], g[2 * H + j]);
        }
        memcpy(a.outputs + t * a.B * H, a.state, a.B * H * sizeof(float));
    }
    deallocate(room);
    return done ? DONE : NO_MEMORY;
}

/* Replace one row of activated gates, and the state's contribution to the candidate, by the gradients of their sums.
 * `by_hidden` becomes the part of the earlier state's gradient that passes no weights.
 */
static void gru_step_back(float *restrict reset, float *restrict update, float *restrict candidate, float *restrict own,
                          const float *before, float *restrict by_hidden, Index H) {
    FOR(j, H) {
        const float r = reset[j], z = update[j], c = candidate[j];
        candidate[j] = by_hidden[j] * (1 - z) * fmaf(-c, c, 1);
        update[j] = by_hidden[j] * (before[j] - c) * z * (1 - z);
        reset[j] = candidate[j] * own[j] * r * (1 - r);
        own[j] = candidate[j] * r;
        by_hidden[j] *= z;
    }
}

/* Backpropagation through time: `gates` and `sums` become the gradients of the inputs' and of the state's
 * contribution. `by_outputs` is overwritten.
 */
KERNEL(gru_backward, const float *recurrent OF(G, H); const bool *starts OF(T, B); float *gates, *sums OF(T, B, G);
       const float *before OF(T, B, H); float *by_outputs OF(T, B, H); Size G, H, T, B) {
    const Index H = a.H;
    REQUIRE(a.G == 3 * H);
    for (Index t = a.T - 1; t >= 0; t--) {
        const Matrix carried = row_major(a.by_outputs + t * a.B * H, a.B, H);
        const Matrix sums = row_major(a.sums + t * a.B * a.G, a.B, a.G);
        FOR(b, a.B) {
            float *g = a.gates + (t * a.B + b) * a.G, *own = sums.at + b * a.G;
            gru_step_back(g, g + H, g + 2 * H, own + 2 * H, a.before + (t * a.B + b) * H, carried.at + b * H, H);
            memcpy(own, g, 2 * H * sizeof(float));
        }
        if (!t) break;
        if (!multiply(sums, row_major(a.recurrent, a.G, H), carried, carried, false)) return NO_MEMORY;
        float *earlier = carried.at - a.B * H;
        FOR(b, a.B) if (!a.starts[t * a.B + b]) FOR(j, H) earlier[b * H + j] += carried.at[b * H + j];
    }
    return DONE;
}
