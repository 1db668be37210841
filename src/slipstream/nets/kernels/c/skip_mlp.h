/* An MLP with two hidden layers and a linear skip connection; `nets/skip_mlp.py` has the layout of its weights.
 *
 * A rollout applies one network to a few rows many times, so a call packs the weights once. A tape keeps what the
 * backward pass needs, in rows that are padded to whole vectors.
 */

enum { SKIP_RELU, SKIP_TANH, SKIP_SILU, SKIP_PADDING = 16, SKIP_STRIP = 48 };

typedef struct {
    Matrix first, first_bias, second, second_bias, last, skip, last_bias;
} SkipLayers;

typedef struct {
    Index inputs, width, outputs, activation;
    bool is_frozen;               /* no gradient of the weights follows, so all steps share the rows of `hidden` */
    Matrix hidden[2], slopes[2];  /* the backward pass turns the slopes into the gradients of the layers' sums */
    Matrix out;                   /* and finds the gradient of the outputs here */
    SkipLayers packed;
    float *room;
} SkipNet;

INLINE Index pad_row(Index n) { return round_up(n, SKIP_PADDING); }
INLINE Matrix rows_of(Matrix m, Index first, Index count) { return block(m, first, count, 0, m.columns); }

INLINE Matrix take_matrix(float **at, Index rows, Index columns) {
    *at += rows * columns;
    return row_major(*at - rows * columns, rows, columns);
}

static Index count_skip_weights(Index inputs, Index width, Index outputs) {
    return (inputs + width + 2) * width + (width + inputs + 1) * outputs;
}

static SkipLayers view_skip_layers(const SkipNet *net, const float *weights) {
    float *at = (float *)weights;
    SkipLayers layers;
    layers.first = take_matrix(&at, net->inputs, net->width);
    layers.first_bias = take_matrix(&at, 1, net->width);
    layers.second = take_matrix(&at, net->width, net->width);
    layers.second_bias = take_matrix(&at, 1, net->width);
    layers.last = take_matrix(&at, net->width, net->outputs);
    layers.skip = take_matrix(&at, net->inputs, net->outputs);
    layers.last_bias = take_matrix(&at, 1, net->outputs);
    return layers;
}

/* Lay out a tape of so many rows; false if the sizes of the arrays do not fit. */
static bool open_tape(SkipNet *net, Index weights, float *tape, Index size, Index rows) {
    if (net->inputs < 1 || net->outputs < 1 || net->width < 1 || net->width > weights) return false;
    if (weights != count_skip_weights(net->inputs, net->width, net->outputs)) return false;
    if (size < rows * (4 * pad_row(net->width) + pad_row(net->outputs))) return false;
    FOR(i, 2) net->hidden[i] = take_matrix(&tape, rows, pad_row(net->width));
    FOR(i, 2) net->slopes[i] = take_matrix(&tape, rows, pad_row(net->width));
    net->out = take_matrix(&tape, rows, pad_row(net->outputs));
    return true;
}

/* Panels of a matrix, one after the other. */
static Matrix pack_panels(Matrix m, bool transposes, float **room) {
    if (transposes) m = transposed(m);
    const Matrix packed = take_matrix(room, m.rows, pad_row(m.columns));
    for (Index j = 0; j < m.columns; j += PANEL)
        pack(block(m, 0, m.rows, j, PANEL), least(PANEL, packed.columns - j), packed.at + j * m.rows);
    return packed;
}

/* False without memory; `net->room` is to be deallocated. */
static bool pack_skip_net(SkipNet *net, const float *weights, bool is_backward) {
    const Index size = count_skip_weights(pad_row(net->inputs), pad_row(net->width), pad_row(net->outputs));
    float *room = net->room = allocate(size);
    if (!room) return false;
    const SkipLayers layers = view_skip_layers(net, weights);
    net->packed.first = pack_panels(layers.first, is_backward, &room);
    net->packed.second = pack_panels(layers.second, is_backward, &room);
    net->packed.last = pack_panels(layers.last, is_backward, &room);
    net->packed.skip = pack_panels(layers.skip, is_backward, &room);
    net->packed.first_bias = pack_panels(layers.first_bias, false, &room);
    net->packed.second_bias = pack_panels(layers.second_bias, false, &room);
    net->packed.last_bias = pack_panels(layers.last_bias, false, &room);
    return true;
}

/* out = start + x packed, where a single row of `start` is repeated. Further columns of x are ignored. */
static void multiply_panels(Matrix x, Matrix packed, Matrix start, Matrix out) {
    x.columns = packed.rows;
    if (start.rows == 1) start = repeated(start.at, x.rows, start.columns);
    for (Index j = 0; j < packed.columns; j += PANEL) {
        const Matrix panel = row_major(packed.at + j * packed.rows, packed.rows, least(PANEL, packed.columns - j));
        multiply_dense(x, panel, block(start, 0, x.rows, j, PANEL), block(out, 0, x.rows, j, PANEL));
    }
}

static void activate_with_slopes(Index activation, float *restrict x, float *restrict slopes, Index n) {
    if (activation == SKIP_RELU) FOR(i, n) {
        slopes[i] = x[i] > 0 ? 1.f : 0.f;
        x[i] = x[i] < 0 ? 0 : x[i];
    }
    else if (activation == SKIP_TANH) FOR(i, n) {
        x[i] = hyperbolic_tangent(x[i]);
        slopes[i] = fmaf(-x[i], x[i], 1);
    }
    else FOR(i, n) {
        const float gate = sigmoid(x[i]);
        x[i] *= gate;
        slopes[i] = fmaf(x[i], 1 - gate, gate);
    }
}

/* Apply the network to x, on the tape's rows from `first` on. Returns its outputs there. */
static Matrix run_skip_net(const SkipNet *net, Matrix x, Index first) {
    const SkipLayers *w = &net->packed;
    const Matrix out = rows_of(net->out, first, x.rows);
    Matrix below = x;
    FOR(i, 2) {
        const Matrix hidden = rows_of(net->hidden[i], net->is_frozen ? 0 : first, x.rows);
        multiply_panels(below, i ? w->second : w->first, i ? w->second_bias : w->first_bias, hidden);
        float *slopes = rows_of(net->slopes[i], first, x.rows).at;
        activate_with_slopes(net->activation, hidden.at, slopes, x.rows * hidden.columns);
        below = hidden;
    }
    multiply_panels(below, w->last, w->last_bias, out);
    multiply_panels(x, w->skip, out, out);
    return out;
}

static Index count_skip_scratch(const SkipNet *net, Index rows) { return rows * pad_row(net->inputs + net->width); }

/* Backpropagate through some rows of the tape. With `to_inputs`, returns the inputs' gradient in `scratch`. */
static Matrix reverse_skip_net(const SkipNet *net, Index first, Index rows, bool to_inputs, float *restrict scratch) {
    const SkipLayers *w = &net->packed;
    const Matrix out = rows_of(net->out, first, rows);
    Matrix above = out;
    for (Index i = 1; i >= 0; i--) {
        const Matrix sums = rows_of(net->slopes[i], first, rows);
        multiply_panels(above, i ? w->last : w->second, ABSENT, row_major(scratch, rows, sums.columns));
        FOR(k, rows * sums.columns) sums.at[k] *= scratch[k];
        above = sums;
    }
    if (!to_inputs) return ABSENT;
    const Matrix inputs = row_major(scratch, rows, pad_row(net->inputs));
    multiply_panels(above, w->first, ABSENT, inputs);
    multiply_panels(out, w->skip, inputs, inputs);
    return inputs;
}

/* The gradient of the weights, after all rows have been reversed; false without memory. */
static bool sum_skip_gradient(const SkipNet *net, Matrix x, float *gradient) {
    const SkipLayers g = view_skip_layers(net, gradient);
    const Matrix layers[] = {g.first, g.second, g.last, g.skip}, biases[] = {g.first_bias, g.second_bias, g.last_bias};
    const Matrix below[] = {x, net->hidden[0], net->hidden[1], x};
    const Matrix above[] = {net->slopes[0], net->slopes[1], net->out, net->out};
    float *room = allocate(pad_row(net->inputs + net->width) * pad_row(net->width + net->outputs));
    if (!room) return false;
    FOR(i, 4) {
        const Matrix sums = pack((Matrix){.rows = layers[i].rows}, above[i].columns, room);
        for (Index k = 0; k < x.rows; k += SIDE) /* so few rows stay in the L1 cache */
            multiply_dense(transposed(block(below[i], k, SIDE, 0, sums.rows)), rows_of(above[i], k, SIDE), sums, sums);
        copy(block(sums, 0, sums.rows, 0, layers[i].columns), layers[i]);
    }
    FOR(i, 3) {
        memset(biases[i].at, 0, biases[i].columns * sizeof(float));
        add_rows(block(above[i], 0, x.rows, 0, biases[i].columns), biases[i].at);
    }
    deallocate(room);
    return true;
}

/* With `keeps` 0 no backward pass follows; with 1 one to the inputs; with 2 one to the weights. */
KERNEL(skip_forward, const float *weights OF(W); Index width, activation, keeps; Input x OF(N, I); float *tape OF(L);
       Output out OF(N, O); Size W, N, I, L, O) {
    SkipNet net = {.inputs = a.I, .width = a.width, .outputs = a.O, .activation = a.activation};
    net.is_frozen = a.keeps < 2;
    REQUIRE(open_tape(&net, a.W, a.tape, a.L, a.keeps ? a.N : SKIP_STRIP));
    if (!pack_skip_net(&net, a.weights, false)) return NO_MEMORY;
    for (Index i = 0; i < a.N; i += SKIP_STRIP) {
        const Matrix out = run_skip_net(&net, rows_of(a.x, i, SKIP_STRIP), a.keeps ? i : 0);
        copy(block(out, 0, out.rows, 0, a.O), rows_of(a.out, i, SKIP_STRIP));
    }
    deallocate(net.room);
    return DONE;
}

KERNEL(skip_backward, const float *weights OF(W); Index width; Input x OF(N, I); float *tape OF(L);
       Input d_out OF(N, O); OPTIONAL float *d_x OF(N, I); OPTIONAL float *gradient OF(W); Size W, N, I, L, O) {
    SkipNet net = {.inputs = a.I, .width = a.width, .outputs = a.O};
    REQUIRE(open_tape(&net, a.W, a.tape, a.L, a.N));
    float *scratch = allocate(count_skip_scratch(&net, SKIP_STRIP));
    bool has_memory = scratch && pack_skip_net(&net, a.weights, true);
    copy(a.d_out, net.out);
    for (Index i = 0; has_memory && i < a.N; i += SKIP_STRIP) {
        const Index rows = least(SKIP_STRIP, a.N - i);
        const Matrix d_x = reverse_skip_net(&net, i, rows, a.d_x, scratch);
        if (a.d_x) copy(block(d_x, 0, rows, 0, a.I), row_major(a.d_x + i * a.I, rows, a.I));
    }
    if (has_memory && a.gradient) has_memory = sum_skip_gradient(&net, a.x, a.gradient);
    deallocate(net.room);
    deallocate(scratch);
    return has_memory ? DONE : NO_MEMORY;
}
