/* The elementwise part of the losses of SAC, TD3 and TQC.
 *
 * Each replaces Q-values `[critics, rows, quantiles]` by the loss's gradient with respect to them. The first N rows
 * are of the batch's actions, and the others of the policy's.
 */

/* The terms of an update. TEMPERATURE is alpha, which the other kernels read there. */
enum { TD_LOSS, TD_VALUE_LOSS, Q_VALUE, Q_EXPLAINED, ACTOR_LOSS, ACTOR_ENTROPY, TEMPERATURE, CRITIC_TERMS };

static Result report(double *terms, double loss, double q_value, Moments errors, Moments targets) {
    terms[TD_LOSS] = terms[TD_VALUE_LOSS] = loss;
    terms[Q_VALUE] = q_value, terms[Q_EXPLAINED] = explained_variance(errors, targets);
    return DONE;
}

/* alpha = scale exp(log_temperature), or scale alone */
KERNEL(temperature, OPTIONAL const float *log_temperature OF(O); double scale; double *terms OF(K); Size O, K) {
    REQUIRE(a.K == CRITIC_TERMS);
    a.terms[TEMPERATURE] = (float)(a.O ? a.scale * exponential(*a.log_temperature) : a.scale);
    return DONE;
}

/* The mean of w (Q_i - y)^2 / 2, summed over the critics, for y = R + discount (min_j Q'_j - alpha log pi),
 * where the minimum over the target critics' values `later` is clipped to [low, high]. `error` gets the TD errors.
 */
KERNEL(td_loss, float *q OF(C, R, Q); const float *later OF(D, N, Q); OPTIONAL const float *log_prob OF(N);
       const float *reward, *discount, *weight OF(N); double low, high; float *error OF(N);
       double *terms OF(K); Size C, R, Q, D, N, K) {
    REQUIRE(a.Q == 1 && a.N <= a.R && a.D > 0 && a.K == CRITIC_TERMS);
    Moments errors = {0}, targets = {0};
    double loss = 0, total = 0;
    FOR(i, a.N) {
        float value = a.later[i], size = 0;
        FOR(d, a.D) {
            const float other = a.later[d * a.N + i];
            value = other < value || other != other ? other : value;
        }
        const float cost = a.log_prob ? (float)a.terms[TEMPERATURE] * a.log_prob[i] : 0, share = a.weight[i] / a.N;
        const float y = fmaf(a.discount[i], clamp(value, a.low, a.high) - cost, a.reward[i]);
        FOR(c, a.C) {
            float *q = a.q + c * a.R + i, apart = *q - y;
            if (!c) observe(&errors, apart), observe(&targets, y);
            total += *q, size += fabsf(apart), loss += 0.5f * apart * apart * share;
            *q = apart * share;
        }
        a.error[i] = size / a.C;
    }
    return report(a.terms, loss, total / (a.C * a.N), errors, targets);
}

/* As `td_loss` for the quantile Huber loss of TQC, with target samples `y`. */
KERNEL(quantile_loss, float *q OF(C, R, Q); const float *y OF(N, M); const float *weight OF(N); float *error OF(N);
       double *terms OF(K); Size C, R, Q, N, M, K) {
    REQUIRE(a.N <= a.R && a.K == CRITIC_TERMS);
    const Index width = round_up(a.Q, 16); /* whole vectors */
    float *room = calloc(4 * width + 1, sizeof(float));
    if (!room) return NO_MEMORY;
    float *restrict tilt = room, *restrict found = room + width;
    float *restrict sizes = room + 2 * width, *restrict pulls = room + 3 * width;
    FOR(k, a.Q) tilt[k] = (2.f * k + 1) / a.Q - 1; /* 2 tau - 1 */
    Moments errors = {0}, targets = {0};
    double loss = 0, total = 0;
    FOR(i, a.N) {
        const float *y = a.y + i * a.M, target = mean_of(y, a.M), share = a.weight[i] / (a.Q * a.N * a.M);
        a.error[i] = 0;
        FOR(c, a.C) {
            float *q = a.q + (c * a.R + i) * a.Q;
            const float expected = mean_of(q, a.Q);
            if (!c) observe(&errors, expected - target), observe(&targets, target);
            total += expected, a.error[i] += fabsf(expected - target) / a.C;
            memcpy(found, q, a.Q * sizeof(float));
            FOR(k, width) sizes[k] = pulls[k] = 0;
            FOR(m, a.M) FOR(k, width) { /* Huber's loss of e is c (e - c / 2), where c is e clipped to [-1, 1] */
                const float apart = y[m] - found[k], clipped = clamp(apart, -1, 1);
                const float counted = fmaf(fabsf(clipped), tilt[k], clipped);
                sizes[k] = fmaf(counted, fmaf(-0.5f, clipped, apart), sizes[k]), pulls[k] += counted;
            }
            loss += mean_of(sizes, a.Q) * a.Q * share;
            FOR(k, a.Q) q[k] = -share * pulls[k];
        }
    }
    free(room);
    return report(a.terms, loss, total / (a.C * a.N), errors, targets);
}

/* The mean of alpha log pi - Q over the rows from `first` on, Q being the critics' minimum or their `average`. The
 * gradient of the temperature's loss is the entropy less `wanted_entropy`.
 */
KERNEL(actor_loss, float *q OF(C, R, Q); Index first, average; OPTIONAL const float *log_prob OF(N);
       double wanted_entropy; OPTIONAL float *by_log_temperature OF(O); double *terms OF(K); Size C, R, Q, N, O, K) {
    REQUIRE(a.first >= 0 && a.first < a.R && a.C > 0 && a.K == CRITIC_TERMS);
    const float share = -1.f / ((a.R - a.first) * a.Q * (a.average ? a.C : 1));
    double total = 0;
    for (Index i = a.first; i < a.R; i++) {
        Index lowest = 0;
        float minimum = 0, all = 0;
        FOR(c, a.C) {
            float sum = 0;
            FOR(k, a.Q) sum += a.q[(c * a.R + i) * a.Q + k];
            if (!c || sum < minimum) lowest = c, minimum = sum;
            all += sum;
        }
        total += a.average ? all : minimum;
        FOR(c, a.C) FOR(k, a.Q) a.q[(c * a.R + i) * a.Q + k] = a.average || c == lowest ? share : 0;
    }
    double entropy = 0;
    FOR(i, a.N) entropy -= a.log_prob[i];
    if (a.N) entropy /= a.N;
    if (a.O) *a.by_log_temperature = entropy - a.wanted_entropy;
    a.terms[ACTOR_ENTROPY] = entropy, a.terms[ACTOR_LOSS] = total * share - a.terms[TEMPERATURE] * entropy;
    return DONE;
}
