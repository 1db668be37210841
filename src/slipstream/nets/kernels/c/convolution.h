/* Convolutions computed only where an image differs from the background; `convolutions.py` explains the method.
 *
 * A layer's activations are rows of channels, and `rows [N, H, W]` gives the row of each position. Row n < N stands
 * for all positions of image n that see only background. A window is (image, top, left); top is -1 for those rows.
 */

enum { WIDEST_WINDOW = 16 };

typedef struct {
    int32_t image, top, left;
} Window;

static bool windows_fit(const Window *windows, Index count, Index side, Index images, Index height, Index width) {
    bool fit = side > 0;
    for (const Window *w = windows; w < windows + count; w++)
        fit &= w->image >= 0 && w->image < images && w->top >= -1 && w->top <= height - side && w->left >= 0 &&
               w->left <= width - side;
    return fit;
}

/* Mark the pixels at which any channel differs from the background. `mean` gets each channel's mean difference over
 * every fourth pixel and line, rounded.
 */
KERNEL(compare_pixels, const uint8_t *images OF(N, C, H, W); const float *background OF(C, H, W);
       uint8_t *changed OF(N, H, W); OPTIONAL float *mean OF(N, C); Size N, C, H, W) {
    const Index area = a.H * a.W;
    uint8_t *restrict bytes = calloc((a.C + 1) * area + 1, 1);
    if (!bytes) return NO_MEMORY;
    uint8_t *restrict always = bytes + a.C * area; /* where the background is no byte */
    FOR(c, a.C) FOR(i, area) {
        const float ground = a.background[c * area + i];
        const int32_t whole = ground >= 0 && ground <= 255 ? ground : 0;
        bytes[c * area + i] = whole;
        always[i] |= whole != ground;
    }
    FOR(n, a.N) {
        uint8_t *restrict changed = a.changed + n * area;
        memcpy(changed, always, area);
        FOR(c, a.C) FOR(i, area) changed[i] |= a.images[(n * a.C + c) * area + i] ^ bytes[c * area + i];
    }
    free(bytes);
    if (a.mean) FOR(c, a.C) {
        double ground = 0;
        for (Index y = 0; y < a.H; y += 4)
            for (Index x = 0; x < a.W; x += 4) ground += a.background[c * area + y * a.W + x];
        FOR(n, a.N) {
            Index total = 0;
            for (Index y = 0; y < a.H; y += 4)
                for (Index x = 0; x < a.W; x += 4) total += a.images[(n * a.C + c) * area + y * a.W + x];
            a.mean[n * a.C + c] = rint((total - ground) / ((a.H + 3) / 4 * ((a.W + 3) / 4)));
        }
    }
    return DONE;
}

/* Give a row to each window that contains a changed position; returns the number of rows. */
KERNEL(select_windows, const uint8_t *changed OF(N, H, W); Index side, stride; uint8_t *active OF(N, Y, X);
       int32_t *rows OF(N, Y, X); int32_t *windows OF(R, F); Size N, H, W, Y, X, R, F) {
    REQUIRE(a.F == 3 && a.R >= a.N * (a.Y * a.X + 1) && a.R <= INT32_MAX && a.side > 0 && a.stride > 0);
    REQUIRE(a.side <= least(a.H, a.W) && a.Y == (a.H - a.side) / a.stride + 1 && a.X == (a.W - a.side) / a.stride + 1);
    uint8_t *restrict line = malloc(a.W + 1);
    if (!line) return NO_MEMORY;
    Window *windows = (Window *)a.windows;
    Index count = a.N;
    FOR(n, a.N) windows[n] = (Window){n, -1, 0};
    FOR(n, a.N) FOR(y, a.Y) {
        const uint8_t *top = a.changed + (n * a.H + y * a.stride) * a.W;
        const Index W = a.W, at = (n * a.Y + y) * a.X;
        memcpy(line, top, W);
        for (Index dy = 1; dy < a.side; dy++) FOR(x, W) line[x] |= top[dy * W + x];
        Index next = 0; /* the first changed column at or after the window's left edge */
        FOR(x, a.X) {
            const Index left = x * a.stride;
            while (next < W && (next < left || !line[next])) next++;
            const bool seen = next < left + a.side;
            a.active[at + x] = seen, a.rows[at + x] = seen ? count : n;
            if (seen) windows[count++] = (Window){n, y * a.stride, left};
        }
    }
    free(line);
    return VALUE(count);
}

INLINE void gather_square(const uint8_t *image, const float *ground, Index width, float mean, float *restrict to,
                          const Index side) {
    if (side == 3) { /* a vector load would wait for such short stores */
        EACH(y, 3) EACH(x, 3)
            to[3 * y + x] = ((float)image[y * width + x] - ground[y * width + x] - mean) * (1.f / 255);
        return;
    }
    uint8_t pixels[WIDEST_WINDOW * WIDEST_WINDOW]; /* side by side, so that their conversion is vectorized */
    FOR(y, side) memcpy(pixels + y * side, image + y * width, side);
    FOR(y, side) {
        if (side % LANES) memcpy(to + y * side, ground + y * width, side * sizeof(float));
        else FOR(v, side / LANES) store(to + y * side + v * LANES, load(ground + y * width + v * LANES));
    }
    FOR(i, side * side) to[i] = ((float)pixels[i] - to[i] - mean) * (1.f / 255);
}

/* The windows of the first layer as rows (channel, y, x): (pixel - background - mean) / 255. */
KERNEL(gather_pixels, const uint8_t *images OF(N, C, H, W); const float *background OF(C, H, W);
       const float *mean OF(N, C); const int32_t *windows OF(R, F); Index side; float *patches OF(R, K);
       Size N, C, H, W, R, F, K) {
    const Window *windows = (const Window *)a.windows;
    REQUIRE(a.F == 3 && windows_fit(windows, a.R, a.side, a.N, a.H, a.W) && a.K == a.C * a.side * a.side);
    REQUIRE(a.side <= WIDEST_WINDOW);
    float *to = a.patches;
    for (const Window *w = windows; w < windows + a.R; w++)
        for (Index c = 0; c < a.C; c++, to += a.side * a.side) {
            const float mean = a.mean[w->image * a.C + c];
            const uint8_t *image = a.images + w->image * a.C * a.H * a.W;
            const Index at = (c * a.H + w->top) * a.W + w->left;
            if (w->top < 0) FOR(i, a.side * a.side) to[i] = (0 - mean) * (1.f / 255);
            else if (a.side == 8) gather_square(image + at, a.background + at, a.W, mean, to, 8);
            else gather_square(image + at, a.background + at, a.W, mean, to, a.side);
        }
    return DONE;
}

static bool rows_fit(const int32_t *rows, Index count, Index there) {
    int outside = 0;
    FOR(i, count) outside |= rows[i] < 0 || rows[i] >= (int32_t)least(there, INT32_MAX);
    return !outside;
}

INLINE Index row_in(const Window *w, const int32_t *rows, Index height, Index width, Index y, Index x) {
    return w->top < 0 ? w->image : rows[(w->image * height + w->top + y) * width + w->left + x];
}

/* The windows of a later layer as rows (y, x, channel). The channels are a multiple of 16. */
KERNEL(gather_windows, const float *inputs OF(I, C); const int32_t *rows OF(N, H, W); const int32_t *windows OF(R, F);
       Index side; float *patches OF(R, K); Size I, C, N, H, W, R, F, K) {
    const Window *windows = (const Window *)a.windows;
    REQUIRE(a.F == 3 && windows_fit(windows, a.R, a.side, a.N, a.H, a.W) && a.K == a.C * a.side * a.side);
    REQUIRE(a.C % 16 == 0);
    float *to = a.patches;
    for (const Window *w = windows; w < windows + a.R; w++) FOR(y, a.side) FOR(x, a.side) {
        const Index row = row_in(w, a.rows, a.H, a.W, y, x);
        REQUIRE(row >= 0 && row < a.I);
        for (Index c = 0; c < a.C; c += 16, to += 16)
            EACH(v, 16 / LANES) store(to + v * LANES, load(a.inputs + row * a.C + c + v * LANES));
    }
    return DONE;
}

/* The adjoint of `gather_windows`: add the gradient of the patches to that of the inputs. */
KERNEL(scatter_windows, float *inputs OF(I, C); const int32_t *rows OF(N, H, W); const int32_t *windows OF(R, F);
       Index side; const float *patches OF(R, K); Size I, C, N, H, W, R, F, K) {
    const Window *windows = (const Window *)a.windows;
    REQUIRE(a.F == 3 && windows_fit(windows, a.R, a.side, a.N, a.H, a.W) && a.K == a.C * a.side * a.side);
    REQUIRE(a.C % 16 == 0);
    const float *from = a.patches;
    for (const Window *w = windows; w < windows + a.R; w++) FOR(y, a.side) FOR(x, a.side) {
        const Index row = row_in(w, a.rows, a.H, a.W, y, x);
        REQUIRE(row >= 0 && row < a.I);
        float *to = a.inputs + row * a.C;
        for (Index c = 0; c < a.C; c += LANES, from += LANES) store(to + c, load(to + c) + load(from));
    }
    return DONE;
}

/* The last layer's rows as whole feature maps, channel by channel, as a fully connected layer takes them. */
KERNEL(gather_maps, const float *inputs OF(I, C); const int32_t *rows OF(N, P); float *maps OF(N, C, P);
       Size I, C, N, P) {
    REQUIRE(rows_fit(a.rows, a.N * a.P, a.I));
    float *room = allocate(a.P * a.C);
    if (!room) return NO_MEMORY;
    FOR(n, a.N) {
        FOR(p, a.P) memcpy(room + p * a.C, a.inputs + a.rows[n * a.P + p] * a.C, a.C * sizeof(float));
        pack(transposed(row_major(room, a.P, a.C)), a.P, a.maps + n * a.C * a.P);
    }
    deallocate(room);
    return DONE;
}

/* The adjoint of `gather_maps`. */
KERNEL(scatter_maps, float *inputs OF(I, C); const int32_t *rows OF(N, P); const float *maps OF(N, C, P);
       Size I, C, N, P) {
    REQUIRE(rows_fit(a.rows, a.N * a.P, a.I));
    float *restrict room = allocate(a.P * a.C);
    if (!room) return NO_MEMORY;
    FOR(n, a.N) {
        pack(transposed(row_major(a.maps + n * a.C * a.P, a.C, a.P)), a.C, room);
        FOR(p, a.P) FOR(c, a.C) a.inputs[a.rows[n * a.P + p] * a.C + c] += room[p * a.C + c];
    }
    deallocate(room);
    return DONE;
}
