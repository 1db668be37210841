/* Action distributions: samples, log-probabilities, entropies and their gradients; `nets/heads.py` defines them.
 *
 * A row of parameters holds the logits of D discrete components of the given `sizes`, then the means and the log
 * standard deviations of the A - D Gaussian components. Actions are floats, the discrete components first.
 */

static const float MASKED = -1e9f, LOWEST_LOG_STD = -20, HIGHEST_LOG_STD = 2;

static bool head_fits(const int64_t *sizes, Index D, Index A, Index P, const bool *mask, Index M) {
    Index logits = 0;
    FOR(d, D) {
        if (sizes[d] < 1 || sizes[d] > P) return false;
        logits += sizes[d];
    }
    return D <= A && logits + 2 * (A - D) == P && (!mask || M >= logits);
}

/* Fill `log_p` and `p` with a masked softmax; returns its entropy. */
static float softmax(const float *logits, const bool *mask, Index n, float *restrict log_p, float *restrict p) {
    float top = -INFINITY, total = 0, entropy = 0;
    FOR(j, n) log_p[j] = mask && !mask[j] ? MASKED : logits[j];
    FOR(j, n) top = log_p[j] > top ? log_p[j] : top;
    FOR(j, n) p[j] = exponential(log_p[j] -= top);
    FOR(j, n) total += p[j];
    const float log_total = logarithm(total);
    FOR(j, n) p[j] /= total, log_p[j] -= log_total;
    FOR(j, n) entropy -= p[j] * log_p[j];
    return entropy;
}

KERNEL(sample, const int64_t *sizes OF(D); const float *params OF(N, P); OPTIONAL const bool *mask OF(N, M); Key key;
       OPTIONAL const int64_t *counter OF(O); float *action OF(N, A); Size D, N, P, M, O, A) {
    REQUIRE(head_fits(a.sizes, a.D, a.A, a.P, a.mask, a.M));
    float *log_p = allocate(2 * a.P);
    if (!log_p) return NO_MEMORY;
    float *p = log_p + a.P;
    const Index G = a.A - a.D;
    if (a.O) a.key += *a.counter;
    if (G) fill_normal(a.key, a.action, a.N * a.A);
    FOR(i, a.N) {
        const float *params = a.params + i * a.P;
        float *action = a.action + i * a.A;
        for (Index d = 0, at = 0; d < a.D; at += a.sizes[d], params += a.sizes[d++]) {
            const bool *mask = a.mask ? a.mask + i * a.M + at : NULL;
            softmax(params, mask, a.sizes[d], log_p, p);
            /* the inverse of the distribution function; rounding and NaN end at the last action that may be taken */
            double left = random_fraction(a.key, i * a.A + d);
            action[d] = 0;
            for (Index j = 0; j < a.sizes[d] && !(left < 0); j++)
                if (p[j] != 0 && (!mask || mask[j])) action[d] = j, left -= p[j];
        }
        FOR(g, G) action[a.D + g] = fmaf(exponential(params[G + g]), action[a.D + g], params[g]);
    }
    deallocate(log_p);
    return DONE;
}

/* log pi(a|s) and the entropy of each row. `kept` gets two numbers for each parameter: the derivatives of both. */
KERNEL(evaluate, const int64_t *sizes OF(D); const float *params OF(N, P); OPTIONAL const bool *mask OF(N, M);
       const float *action OF(N, A); float *log_prob, *entropy OF(N); float *kept OF(N, K); Size D, N, P, M, A, K) {
    REQUIRE(head_fits(a.sizes, a.D, a.A, a.P, a.mask, a.M) && a.K == 2 * a.P);
    const Index G = a.A - a.D;
    FOR(i, a.N) {
        const float *params = a.params + i * a.P, *action = a.action + i * a.A;
        float *of_log_prob = a.kept + i * a.K, *of_entropy = of_log_prob + a.P, log_prob = 0, entropy = 0;
        Index at = 0;
        for (Index d = 0; d < a.D; at += a.sizes[d++]) {
            const Index n = a.sizes[d];
            REQUIRE(action[d] >= 0 && action[d] < n);
            const bool *mask = a.mask ? a.mask + i * a.M + at : NULL;
            float *log_p = of_entropy + at, *p = of_log_prob + at;
            const float own = softmax(params + at, mask, n, log_p, p);
            log_prob += log_p[(Index)action[d]], entropy += own;
            /* d H / d z_j = -p_j (log p_j + H) and d log p_a / d z_j = [j = a] - p_j */
            FOR(j, n) log_p[j] = -p[j] * (log_p[j] + own), p[j] = -p[j];
            p[(Index)action[d]] += 1;
            if (mask) FOR(j, n) if (!mask[j]) p[j] = log_p[j] = 0;
        }
        FOR(g, G) {
            const float log_std = params[at + G + g], inverse = exponential(-log_std);
            const float z = (action[a.D + g] - params[at + g]) * inverse;
            log_prob -= 0.5f * fmaf(z, z, LOG_2PI) + log_std;
            entropy += log_std + 0.5f * (LOG_2PI + 1);
            of_log_prob[at + g] = z * inverse, of_log_prob[at + G + g] = fmaf(z, z, -1);
            of_entropy[at + g] = 0, of_entropy[at + G + g] = 1;
        }
        a.log_prob[i] = log_prob, a.entropy[i] = entropy;
    }
    return DONE;
}

/* The gradient of the parameters, from those of the log-probabilities and entropies that `evaluate` gave. */
KERNEL(evaluate_backward, const float *kept OF(N, K); const float *by_log_prob, *by_entropy OF(N);
       float *by_params OF(N, P); Size N, K, P) {
    REQUIRE(a.K == 2 * a.P);
    FOR(i, a.N) FOR(j, a.P)
        a.by_params[i * a.P + j] =
            fmaf(a.by_log_prob[i], a.kept[i * a.K + j], a.by_entropy[i] * a.kept[i * a.K + a.P + j]);
    return DONE;
}

/* Reparameterized samples tanh(mean + std noise) and their log-probabilities (Haarnoja et al. 2018, appendix C).
 * `spread` gets std noise. A `counter` is added to the key.
 */
KERNEL(squash, const float *params OF(N, P); Key key; OPTIONAL const int64_t *counter OF(O);
       float *action, *spread OF(N, A); float *log_prob OF(N); Size N, P, O, A) {
    REQUIRE(a.P == 2 * a.A);
    const Index n = a.N * a.A;
    float *restrict terms = allocate(n), *restrict action = a.action, *restrict spread = a.spread;
    if (!terms) return NO_MEMORY;
    copy((Matrix){(float *)a.params, a.N, a.A, a.P, 1}, row_major(action, a.N, a.A));
    copy((Matrix){(float *)a.params + a.A, a.N, a.A, a.P, 1}, row_major(terms, a.N, a.A));
    fill_normal(a.key + (a.O ? *a.counter : 0), spread, n);
    FOR(i, n) {
        const float noise = spread[i], log_std = clamp(terms[i], LOWEST_LOG_STD, HIGHEST_LOG_STD);
        spread[i] = exponential(log_std) * noise;
        const float raw = action[i] + spread[i], size = fabsf(raw);
        const float correction = 2 * (LOG_2 - size - logarithm(1 + exponential(-2 * size))); /* log(1 - tanh^2) */
        action[i] = hyperbolic_tangent(raw);
        terms[i] = -0.5f * fmaf(noise, noise, LOG_2PI) - log_std - correction;
    }
    FOR(i, a.N) {
        a.log_prob[i] = 0;
        FOR(j, a.A) a.log_prob[i] += terms[i * a.A + j];
    }
    deallocate(terms);
    return DONE;
}

/* The gradient of the parameters, from that of the actions, for a loss with the mean of alpha log pi. */
KERNEL(squash_backward, const float *params OF(N, P); const float *action, *spread, *by_action OF(N, A);
       const double *alpha OF(O); float *by_params OF(N, P); Size N, P, A, O) {
    REQUIRE(a.P == 2 * a.A && a.O == 1);
    const float weight = *a.alpha / a.N;
    FOR(i, a.N) FOR(j, a.A) {
        const float action = a.action[i * a.A + j], log_std = a.params[i * a.P + a.A + j];
        const float by_raw = fmaf(a.by_action[i * a.A + j], fmaf(-action, action, 1), 2 * weight * action);
        const bool clipped = log_std < LOWEST_LOG_STD || log_std > HIGHEST_LOG_STD;
        a.by_params[i * a.P + j] = by_raw;
        a.by_params[i * a.P + a.A + j] = clipped ? 0 : fmaf(by_raw, a.spread[i * a.A + j], -weight);
    }
    return DONE;
}

/* Adds the gradient of the penalties of `nets.heads.penalize_saturation`, as a mean over the valid samples, to
 * `by_params`. It adds their value to the first of the `terms`. `chosen`, `weights` and `valid` are `policy_loss`'s.
 */
KERNEL(penalize_saturation, const int64_t *sizes OF(D); const float *params OF(N, P);
       OPTIONAL const bool *mask OF(N, M); const int64_t *chosen OF(N); OPTIONAL const float *weights OF(S);
       const bool *valid OF(S); Index components; double barrier, bound; float *by_params OF(N, P);
       double *terms OF(K); Size D, N, P, M, S, K) {
    REQUIRE(head_fits(a.sizes, a.D, a.components, a.P, a.mask, a.M) && a.K > 0);
    Index count = 0;
    FOR(i, a.N) {
        REQUIRE(a.chosen[i] < a.S);
        count += a.chosen[i] >= 0 && a.valid[a.chosen[i]];
    }
    float *log_p = allocate(2 * a.P);
    if (!log_p) return NO_MEMORY;
    float *p = log_p + a.P;
    FOR(i, a.N) {
        const Index s = a.chosen[i];
        if (s < 0 || !a.valid[s]) continue;
        const float weight = (a.weights ? a.weights[s] : 1) / count, *params = a.params + i * a.P;
        const float barrier = weight * (float)a.barrier, bound = weight * (float)a.bound;
        float *by_params = a.by_params + i * a.P, penalty = 0;
        Index at = 0;
        for (Index d = 0; d < a.D; at += a.sizes[d++]) {
            const bool *mask = a.mask ? a.mask + i * a.M + at : NULL;
            Index allowed = 0;
            FOR(j, a.sizes[d]) allowed += !mask || mask[j];
            if (!barrier || !allowed) continue;
            softmax(params + at, mask, a.sizes[d], log_p, p);
            const float uniform = 1.0f / allowed, log_uniform = logarithm(uniform);
            FOR(j, a.sizes[d]) {
                if (mask && !mask[j]) continue;
                penalty += barrier * uniform * (log_uniform - log_p[j]);
                by_params[at + j] += barrier * (p[j] - uniform);
            }
        }
        FOR(g, a.components - a.D) {
            const float excess = params[at + g] - clamp(params[at + g], -1, 1);
            penalty += 0.5f * bound * excess * excess;
            by_params[at + g] += bound * excess;
        }
        a.terms[0] += penalty;
    }
    deallocate(log_p);
    return DONE;
}
