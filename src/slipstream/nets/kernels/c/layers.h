/* A chain of fully connected layers, forward and backward, on the flat vectors of weights and gradients. */

enum { BATCH = 96 }; /* rows at a time where no activations are kept, so that they stay in the cache */

/* One row of a plan; `layers.py` makes them. A layer is a product, a layer normalization and an activation. */
typedef struct {
    Index inputs, outputs;
    Index weight, bias; /* offsets in the flat vectors; a negative one: the layer has no product, or no bias */
    Activation activation;
    Index layer_norm;
    Index inputs_first; /* the weights are [inputs, outputs], not [outputs, inputs] */
    Index skip_zeros;
    Index gain, shift; /* offsets of the normalization's affine map, each negative if it is absent */
    double epsilon;
} Layer;

/* What the forward pass of a layer keeps, each `[rows, outputs]` but the last. Some share their memory. */
typedef struct {
    float *outputs, *sums; /* after and before the activation */
    float *normalized;     /* before the affine map; the product's result is normalized in place */
    float *inverse_std;    /* [rows] */
} Kept;

INLINE bool is_affine(const Layer *l) { return l->layer_norm && (l->gain >= 0 || l->shift >= 0); }
INLINE bool is_product_alone(const Layer *l) { return l->weight >= 0 && !l->layer_norm && !l->activation.kind; }
INLINE bool keeps_sums(const Layer *l) { return needs_sums(l->activation) || (l->layer_norm && !is_affine(l)); }

INLINE Index kept_size(const Layer *l, Index rows) {
    return round_up(rows * ((1 + keeps_sums(l) + is_affine(l)) * l->outputs + !!l->layer_norm), 16);
}

INLINE Kept kept_at(const Layer *l, float *at, Index rows) {
    float *sums = at + keeps_sums(l) * rows * l->outputs, *normalized = sums + is_affine(l) * rows * l->outputs;
    return (Kept){at, sums, normalized, normalized + rows * l->outputs};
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
        if (l->inputs != inputs || l->outputs < 1) return -1;
        if (l->weight < 0 ? l->inputs != l->outputs : l->inputs > (weights - l->weight) / l->outputs) return -1;
        const Index vectors[] = {l->bias, l->gain, l->shift};
        FOR(i, 3) if (vectors[i] >= 0 && l->outputs > weights - vectors[i]) return -1;
        size += kept_size(l, rows);
    }
    return layers && inputs == outputs ? size : -1;
}

static float mean_of(const float *x, Index n) {
    float sums[PARTIAL_SUMS] = {0}, total = 0;
    add_rows(row_major(x, n / PARTIAL_SUMS, PARTIAL_SUMS), sums);
    FOR(i, n % PARTIAL_SUMS) sums[i] += x[n / PARTIAL_SUMS * PARTIAL_SUMS + i];
    FOR(i, PARTIAL_SUMS) total += sums[i];
    return total / n;
}

/* Layer normalization (Ba et al. 2016), from `kept.normalized` to `kept.sums`. */
static void normalize_rows(const Layer *l, const float *weights, Kept kept, Index rows) {
    const Index n = l->outputs;
    FOR(r, rows) {
        float *x = kept.normalized + r * n;
        const float mean = mean_of(x, n);
        FOR(i, n) x[i] -= mean;
    }
    FOR(r, rows) kept.inverse_std[r] = dot_product(kept.normalized + r * n, kept.normalized + r * n, n);
    FOR(r, rows) kept.inverse_std[r] = 1 / sqrtf(kept.inverse_std[r] / n + (float)l->epsilon);
    FOR(r, rows) {
        float *x = kept.normalized + r * n, *y = kept.sums + r * n;
        const float inverse = kept.inverse_std[r];
        FOR(i, n) x[i] *= inverse;
        if (!is_affine(l)) continue;
        if (l->gain >= 0) FOR(i, n) y[i] = x[i] * weights[l->gain + i];
        else memcpy(y, x, n * sizeof(float));
        if (l->shift >= 0) FOR(i, n) y[i] += weights[l->shift + i];
    }
}

/* Pass `g` through the affine map, in place, and set the map's gradients from the first `learned` rows. */
static void through_affine_map(const Layer *l, const float *weights, float *gradient, const float *normalized, Matrix g,
                               Index learned) {
    const Index n = l->outputs;
    if (l->shift >= 0) add_rows(block(g, 0, learned, 0, n), memset(gradient + l->shift, 0, n * sizeof(float)));
    if (l->gain < 0) return;
    float *restrict by_gain = memset(gradient + l->gain, 0, n * sizeof(float));
    FOR(r, learned) FOR(i, n) by_gain[i] = fmaf(g.at[r * n + i], normalized[r * n + i], by_gain[i]);
    FOR(r, g.rows) FOR(i, n) g.at[r * n + i] *= weights[l->gain + i];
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
        const Matrix product = row_major(kept.normalized, rows, l->outputs);
        if (l->weight < 0) copy(x, product);
        else if (!multiply(x, weights_of(l, weights), bias, product, l->skip_zeros)) return false;
        if (l->layer_norm) normalize_rows(l, weights, kept, rows);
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
        const float *normalized = kept.normalized + skipped;
        if (is_affine(l)) through_affine_map(l, a.weights, a.gradient, normalized, g, a.learned);
        if (l->layer_norm)
            FOR(r, a.M) through_normalization(normalized + r * O, kept.inverse_std[a.first + r], g.at + r * O, O);
        if (l->weight < 0) {
            if (!i && a.by_inputs.at) copy(block(g, a.M - a.J, a.J, a.I - a.C, a.C), a.by_inputs);
            continue;
        }

        const Matrix inputs = i ? row_major(a.memory + end - kept_size(l - 1, a.N), a.N, l->inputs) : a.x;
        const Matrix seen = block(inputs, a.first, a.learned, 0, l->inputs), own = block(g, 0, a.learned, 0, O);
        const Matrix dw = weights_of(l, a.gradient), back = transposed(weights_of(l, a.weights));
        const Matrix next = row_major(g.at == room ? room + half : room, a.M, l->inputs);
        if (l->bias >= 0) {
            memset(a.gradient + l->bias, 0, O * sizeof(float));
            add_rows(own, a.gradient + l->bias);
        }
        const bool under_one_output = i && i == a.L - 2 && a.O == 1 && is_product_alone(l + 1);
        if (under_one_output && l->activation.kind == RELU && !l->layer_norm && l->skip_zeros && O >= 2 * SIDE) {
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
