/* A chain of fully connected layers, forward and backward, on the flat vectors of weights and gradients. */

enum { IDENTITY, TANH, RELU, SILU };
enum { BATCH = 96 }; /* rows at a time where no activations are kept, so that they stay in the cache */

/* One row of a plan; `layers.py` makes them. */
typedef struct {
    Index inputs, outputs;
    Index weight, bias; /* offsets in the flat vectors; a negative `bias`: the layer has none */
    Index activation, layer_norm;
    Index inputs_first; /* the weights are [inputs, outputs], not [outputs, inputs] */
    Index skip_zeros;
} Layer;

/* What the forward pass of a layer keeps, each `[rows, outputs]` but the last. */
typedef struct {
    float *outputs, *sums; /* after and before the activation; the same memory where the gradient needs no sums */
    float *inverse_std;    /* [rows], of layer normalization */
} Kept;

INLINE bool keeps_sums(const Layer *l) { return l->layer_norm || l->activation == SILU; }

INLINE Index kept_size(const Layer *l, Index rows) {
    return round_up(rows * (keeps_sums(l) ? 2 * l->outputs + 1 : l->outputs), 16);
}

INLINE Kept kept_at(const Layer *l, float *at, Index rows) {
    return keeps_sums(l) ? (Kept){at, at + rows * l->outputs, at + 2 * rows * l->outputs} : (Kept){at, at, NULL};
}

/* The weights of a layer, or their gradients, as [inputs, outputs]. */
INLINE Matrix weights_of(const Layer *l, const float *flat) {
    const float *at = flat + l->weight;
    return l->inputs_first ? row_major(at, l->inputs, l->outputs) : transposed(row_major(at, l->outputs, l->inputs));
}

/* The floats that `rows` rows keep; -1 if the layers do not fit each other or the flat vector. */
static Index plan_size(const Layer *plan, Index layers, Index weights, Index inputs, Index outputs, Index rows) {
    Index size = 0;
    for (const Layer *l = plan; l < plan + layers; inputs = l++->outputs) {
        if (l->inputs != inputs || l->outputs < 1 || l->weight < 0) return -1;
        if (l->bias >= 0 && l->outputs > weights - l->bias) return -1;
        if (l->inputs > (weights - l->weight) / l->outputs) return -1;
        size += kept_size(l, rows);
    }
    return layers && inputs == outputs ? size : -1;
}

static void apply_activation(Index kind, const float *sums, float *y, Index n) {
    if (kind == SILU) FOR(i, n) y[i] = sums[i] * sigmoid(sums[i]);
    else if (sums != y) memcpy(y, sums, n * sizeof(float));
    if (kind == TANH) FOR(i, n) y[i] = hyperbolic_tangent(y[i]);
    if (kind == RELU) FOR(i, n) y[i] = y[i] < 0 ? 0 : y[i];
}

static void through_activation(Index kind, const float *sums, const float *y, float *restrict gradient, Index n) {
    if (kind == TANH) FOR(i, n) gradient[i] *= fmaf(-y[i], y[i], 1);
    if (kind == RELU) FOR(i, n) gradient[i] = y[i] <= 0 ? 0 : gradient[i];
    if (kind == SILU) FOR(i, n) gradient[i] *= fmaf(sigmoid(sums[i]), 1 - y[i], y[i]);
}

static float mean_of(const float *x, Index n) {
    float sums[PARTIAL_SUMS] = {0}, total = 0;
    add_rows(row_major(x, n / PARTIAL_SUMS, PARTIAL_SUMS), sums);
    FOR(i, n % PARTIAL_SUMS) sums[i] += x[n / PARTIAL_SUMS * PARTIAL_SUMS + i];
    FOR(i, PARTIAL_SUMS) total += sums[i];
    return total / n;
}

/* Layer normalization without an affine map (Ba et al. 2016), in place; returns 1 / std. */
static float normalize_row(float *x, Index n) {
    const float mean = mean_of(x, n);
    FOR(i, n) x[i] -= mean;
    const float inverse = 1 / sqrtf(dot_product(x, x, n) / n + 1e-5f);
    FOR(i, n) x[i] *= inverse;
    return inverse;
}

static void through_normalization(const float *y, float inverse, float *restrict gradient, Index n) {
    const float mean = mean_of(gradient, n), along = dot_product(gradient, y, n) / n;
    FOR(i, n) gradient[i] = inverse * fmaf(-along, y[i], gradient[i] - mean);
}

static bool forward(const Layer *plan, Index layers, const float *weights, Matrix x, float *memory, Matrix out) {
    const Index rows = x.rows;
    for (const Layer *l = plan; l < plan + layers; memory += kept_size(l++, rows)) {
        const Kept kept = kept_at(l, memory, rows);
        const Matrix bias = l->bias < 0 ? ABSENT : repeated(weights + l->bias, rows, l->outputs);
        if (!multiply(x, weights_of(l, weights), bias, row_major(kept.sums, rows, l->outputs), l->skip_zeros))
            return false;
        if (l->layer_norm) FOR(i, rows) kept.inverse_std[i] = normalize_row(kept.sums + i * l->outputs, l->outputs);
        apply_activation(l->activation, kept.sums, kept.outputs, rows * l->outputs);
        x = row_major(kept.outputs, rows, l->outputs);
    }
    copy(x, out);
    return true;
}

/* With `memory`, the activations are kept there for `layers_backward`. */
KERNEL(layers_forward, const int64_t *plan OF(L, F); const float *weights OF(W); Input x OF(N, I);
       OPTIONAL float *memory OF(R); Output out OF(N, O); Size L, F, W, N, I, R, O) {
    REQUIRE(a.F * sizeof(Index) == sizeof(Layer));
    const Layer *plan = (const Layer *)a.plan;
    const Index rows = a.memory ? a.N : least(a.N, BATCH), size = plan_size(plan, a.L, a.W, a.I, a.O, rows);
    REQUIRE(size >= 0 && (!a.memory || size <= a.R));
    float *memory = a.memory ? a.memory : allocate(size);
    bool done = memory;
    for (Index i = 0; done && i < a.N; i += rows)
        done = forward(plan, a.L, a.weights, block(a.x, i, rows, 0, a.I), memory, block(a.out, i, rows, 0, a.O));
    if (!a.memory) deallocate(memory);
    return done ? DONE : NO_MEMORY;
}

/* The backward products of a ReLU layer under a single output, such as a Q-network's last hidden layer.
 *
 * Its gradient g is by_output_i weight_j where unit j is active in row i. Most of these units are nearly always active
 * or nearly never. So g is split into the outer product for the usual state of each unit and the sparse exceptions,
 * which overwrite it. Sets `dw` [inputs, units] from the rows of `seen`, and `next`.
 */
static bool through_usual_units(Matrix g, const float *active, Matrix by_output, const float *weight, Matrix seen,
                                Matrix back, Matrix dw, Matrix next) {
    enum { SAMPLE = 32 };
    const Index units = g.columns, inputs = seen.columns, sampled = least(g.rows, SAMPLE);
    float *restrict usual = calloc(units + 2 * inputs, sizeof(float));
    if (!usual) return false;
    FOR(i, sampled) FOR(j, units) usual[j] += active[i * units + j] > 0;
    FOR(j, units) usual[j] = 2 * usual[j] > sampled ? weight[j] : 0;
    FOR(i, g.rows) {
        const float factor = by_output.at[i * by_output.down];
        FOR(j, units) g.at[i * units + j] -= factor * usual[j];
    }
    const Matrix row = row_major(usual, 1, units), by_usual = transposed(dw);
    const Matrix weighted = row_major(usual + units, 1, inputs), common = row_major(usual + units + inputs, 1, inputs);
    const bool done = multiply(transposed(block(by_output, 0, seen.rows, 0, 1)), seen, ABSENT, weighted, false) &&
                      multiply(transposed(weighted), row, ABSENT, dw, false) &&
                      multiply(transposed(block(g, 0, seen.rows, 0, units)), seen, by_usual, by_usual, true) &&
                      multiply(row, back, ABSENT, common, false) && multiply(by_output, common, ABSENT, next, false) &&
                      multiply(g, back, next, next, true);
    free(usual);
    return done;
}

/* Backpropagate `by_outputs`, the gradient of the M rows from `first` on of the last forward pass.
 *
 * The weights' gradients are set from the first `learned` of these rows. `by_inputs` gets the gradient of the last J
 * of them, with respect to their last C inputs.
 */
KERNEL(layers_backward, const int64_t *plan OF(L, F); const float *weights OF(W); float *gradient OF(W);
       Input x OF(N, I); const float *memory OF(R); Input by_outputs OF(M, O); Index first, learned;
       OPTIONAL Output by_inputs OF(J, C); Size L, F, W, N, I, R, M, O, J, C) {
    REQUIRE(a.F * sizeof(Index) == sizeof(Layer));
    const Layer *plan = (const Layer *)a.plan;
    Index end = plan_size(plan, a.L, a.W, a.I, a.O, a.N), widest = 0;
    REQUIRE(end >= 0 && end <= a.R && a.J <= a.M && a.C <= a.I);
    REQUIRE(a.first >= 0 && a.first <= a.N - a.M && a.learned >= 0 && a.learned <= a.M);
    FOR(i, a.L) widest = plan[i].outputs > widest ? plan[i].outputs : widest;
    const Index half = round_up(a.M * widest, 16);
    float *room = allocate(2 * half);
    if (!room) return NO_MEMORY;
    Matrix g = pack(a.by_outputs, a.O, room);
    bool done = true;
    for (Index i = a.L - 1; done && i >= 0; i--) {
        const Layer *l = plan + i;
        end -= kept_size(l, a.N);
        const Kept kept = kept_at(l, (float *)a.memory + end, a.N);
        const Index O = l->outputs, skipped = a.first * O;
        through_activation(l->activation, kept.sums + skipped, kept.outputs + skipped, g.at, a.M * O);
        if (l->layer_norm)
            FOR(r, a.M)
                through_normalization(kept.sums + skipped + r * O, kept.inverse_std[a.first + r], g.at + r * O, O);

        const Matrix inputs = i ? row_major(a.memory + end - kept_size(l - 1, a.N), a.N, l->inputs) : a.x;
        const Matrix seen = block(inputs, a.first, a.learned, 0, l->inputs), own = block(g, 0, a.learned, 0, O);
        const Matrix dw = weights_of(l, a.gradient), back = transposed(weights_of(l, a.weights));
        const Matrix next = row_major(g.at == room ? room + half : room, a.M, l->inputs);
        if (l->bias >= 0) {
            memset(a.gradient + l->bias, 0, O * sizeof(float));
            add_rows(own, a.gradient + l->bias);
        }
        const bool under_one_output = i && i == a.L - 2 && a.O == 1 && l[1].activation == IDENTITY && !l[1].layer_norm;
        if (under_one_output && l->activation == RELU && !l->layer_norm && l->skip_zeros && O >= 2 * SIDE) {
            const float *weight = a.weights + l[1].weight;
            done = through_usual_units(g, kept.outputs + skipped, a.by_outputs, weight, seen, back, dw, next);
        } else {
            /* vectors run along the rows of the weights as they are stored, unless these are short */
            if (l->inputs_first ? O >= LANES : l->inputs < LANES)
                done = multiply(transposed(seen), own, ABSENT, dw, l->skip_zeros);
            else done = multiply(transposed(own), seen, ABSENT, transposed(dw), l->skip_zeros);
            if (i) done &= multiply(g, back, ABSENT, next, l->skip_zeros);
            else if (a.by_inputs.at)
                done &= multiply(block(g, a.M - a.J, a.J, 0, O), block(back, 0, O, a.I - a.C, a.C), ABSENT, a.by_inputs,
                                 l->skip_zeros);
        }
        g = next;
    }
    deallocate(room);
    return done ? DONE : NO_MEMORY;
}

/* An activation function, in place. */
KERNEL(activate, Index kind; float *x OF(N); Size N) {
    apply_activation(a.kind, a.x, a.x, a.N);
    return DONE;
}

/* Pass a gradient through the ReLU that gave `y`, in place, and set the gradient of the biases before it. */
KERNEL(relu_backward, const float *y OF(N, C); float *gradient OF(N, C); OPTIONAL float *by_bias OF(C);
       Size N, C) {
    through_activation(RELU, a.y, a.y, a.gradient, a.N * a.C);
    if (!a.by_bias) return DONE;
    memset(a.by_bias, 0, a.C * sizeof(float));
    add_rows(row_major(a.gradient, a.N, a.C), a.by_bias);
    return DONE;
}
