/* The recurrence of an LSTM over a rollout. A row of gates is input, forget, candidate and output, as in torch. */

/* `gates` come as the inputs' contribution with the biases, and leave activated. `state` (outputs, then cells) is
 * advanced in place; `before` keeps it as each step saw it, which is zero where an episode starts.
 */
KERNEL(lstm_forward, const float *recurrent OF(G, H); const bool *starts OF(T, B); float *gates OF(T, B, G);
       float *state OF(B, S); float *before OF(T, B, S); float *outputs OF(T, B, H); Size G, H, T, B, S) {
    const Index H = a.H;
    REQUIRE(a.G == 4 * H && a.S == 2 * H);
    Matrix weights = transposed(row_major(a.recurrent, a.G, H));
    float *room = a.T > 2 ? allocate(a.G * H) : NULL; /* one transposition serves all steps */
    if (room) weights = pack(weights, a.G, room);
    bool done = true;
    for (Index t = 0; done && t < a.T; t++) {
        FOR(b, a.B) if (a.starts[t * a.B + b]) memset(a.state + b * a.S, 0, a.S * sizeof(float));
        memcpy(a.before + t * a.B * a.S, a.state, a.B * a.S * sizeof(float));
        const Matrix sums = row_major(a.gates + t * a.B * a.G, a.B, a.G);
        done = multiply((Matrix){a.state, a.B, H, a.S, 1}, weights, sums, sums, false);
        FOR(b, a.B) {
            float *restrict g = sums.at + b * a.G, *restrict hidden = a.state + b * a.S, *restrict cell = hidden + H;
            FOR(j, 2 * H) g[j] = sigmoid(g[j]);
            FOR(j, H) g[2 * H + j] = hyperbolic_tangent(g[2 * H + j]);
            FOR(j, H) g[3 * H + j] = sigmoid(g[3 * H + j]);
            FOR(j, H) cell[j] = fmaf(g[H + j], cell[j], g[j] * g[2 * H + j]);
            FOR(j, H) hidden[j] = g[3 * H + j] * hyperbolic_tangent(cell[j]);
            memcpy(a.outputs + (t * a.B + b) * H, hidden, H * sizeof(float));
        }
    }
    deallocate(room);
    return done ? DONE : NO_MEMORY;
}

/* Replace one row of activated gates by the gradient of their sums, and carry `by_cell` one step back. */
static void lstm_step_back(float *restrict in, float *restrict forget, float *restrict candidate, float *restrict out,
                           const float *cell, const float *by_hidden, float *restrict by_cell, Index H) {
    FOR(j, H) {
        const float i = in[j], f = forget[j], c = candidate[j], o = out[j];
        const float squashed = hyperbolic_tangent(fmaf(f, cell[j], i * c));
        const float total = fmaf(by_hidden[j] * o, fmaf(-squashed, squashed, 1), by_cell[j]);
        in[j] = total * c * i * (1 - i);
        forget[j] = total * cell[j] * f * (1 - f);
        candidate[j] = total * i * fmaf(-c, c, 1);
        out[j] = by_hidden[j] * squashed * o * (1 - o);
        by_cell[j] = total * f;
    }
}

/* Backpropagation through time: `gates` become the gradient of their sums. `by_outputs` is overwritten. */
KERNEL(lstm_backward, const float *recurrent OF(G, H); const bool *starts OF(T, B); float *gates OF(T, B, G);
       const float *before OF(T, B, S); float *by_outputs OF(T, B, H); Size G, H, T, B, S) {
    const Index H = a.H;
    REQUIRE(a.G == 4 * H && a.S == 2 * H);
    float *by_cell = calloc(2 * a.B * H + 1, sizeof(float));
    if (!by_cell) return NO_MEMORY;
    float *carried = by_cell + a.B * H;
    bool done = true;
    for (Index t = a.T - 1; done && t >= 0; t--) {
        float *by_hidden = a.by_outputs + t * a.B * H, *gates = a.gates + t * a.B * a.G;
        FOR(j, a.B * H) by_hidden[j] += carried[j];
        FOR(b, a.B) {
            float *g = gates + b * a.G;
            const float *cell = a.before + (t * a.B + b) * a.S + H;
            lstm_step_back(g, g + H, g + 2 * H, g + 3 * H, cell, by_hidden + b * H, by_cell + b * H, H);
        }
        if (!t) break;
        const Matrix weights = row_major(a.recurrent, a.G, H);
        done = multiply(row_major(gates, a.B, a.G), weights, ABSENT, row_major(carried, a.B, H), false);
        FOR(b, a.B) if (a.starts[t * a.B + b]) FOR(j, H) carried[b * H + j] = by_cell[b * H + j] = 0;
    }
    free(by_cell);
    return done ? DONE : NO_MEMORY;
}
