/* The elementwise part of the policy-gradient losses: A3C's and IMPALA's, and PPO's clipped surrogate. */

/* The mean and variance of a sequence, from sums about its first element. */
typedef struct {
    double count, origin, sum, squares;
} Moments;

INLINE void observe(Moments *m, double x) {
    if (!m->count++) m->origin = x;
    m->sum += x - m->origin, m->squares += (x - m->origin) * (x - m->origin);
}

INLINE double variance(Moments m) {
    const double found = m.squares / m.count - m.sum / m.count * (m.sum / m.count);
    return found < 0 ? 0 : found;
}

INLINE double explained_variance(Moments errors, Moments targets) {
    return variance(targets) > 0 ? 1 - variance(errors) / variance(targets) : NAN;
}

enum { LOSS, POLICY_LOSS, VALUE_LOSS, ENTROPY, EXPLAINED_VARIANCE, APPROX_KL, CLIP_FRACTION, POLICY_TERMS };

/* Sets the `terms` of the loss, a mean over the valid ones of N samples. `log_prob`, `entropy` and `value` are
 * replaced by the loss's gradients with respect to them.
 *
 * The samples are the `chosen` ones of a rollout's S (-1 is padding), or all. With `old_log_prob` the policy loss is
 * PPO's, else -A log pi(a|s). With `proximal` it is decoupled, within the bounds of `algos/ppo.py`.
 * `standard` is the mean and the reciprocal standard deviation of the advantages, if these are not the samples' own.
 */
KERNEL(policy_loss, float *log_prob, *entropy, *value OF(N); OPTIONAL const int64_t *chosen OF(N);
       OPTIONAL const float *old_log_prob, *proximal, *weights OF(S);
       const float *old_value, *advantage, *target OF(S); const bool *valid OF(S); Index standardize;
       OPTIONAL const float *standard OF(P); double log_importance, log_ratio, clip_range, value_clip, beta;
       double value_coefficient; double *terms OF(K); Size N, S, P, K) {
    REQUIRE(a.K == POLICY_TERMS && (a.chosen || a.N == a.S) && (!a.standard || a.P == 2));
    Moments advantages = {0}, errors = {0}, targets = {0};
    FOR(i, a.N) {
        const Index s = a.chosen ? a.chosen[i] : i;
        REQUIRE(s < a.S);
        if (s < 0 || !a.valid[s]) continue;
        observe(&advantages, a.advantage[s]);
        observe(&targets, a.target[s]);
        observe(&errors, a.target[s] - a.old_value[s]);
    }
    const bool standardize = a.standardize && advantages.count > 1;
    float mean = standardize ? advantages.origin + advantages.sum / advantages.count : 0;
    float scale = standardize ? 1 / (sqrt(variance(advantages)) + 1e-8) : 1;
    if (a.standard) mean = a.standard[0], scale = a.standard[1];
    const float weight = advantages.count ? 1 / advantages.count : 0, reach = a.clip_range, value_clip = a.value_clip;
    double sums[POLICY_TERMS] = {0};
    FOR(i, a.N) {
        const Index s = a.chosen ? a.chosen[i] : i;
        if (s < 0 || !a.valid[s]) {
            a.log_prob[i] = a.entropy[i] = a.value[i] = 0;
            continue;
        }
        const float own = a.weights ? a.weights[s] : 1;
        float advantage = (a.advantage[s] - mean) * scale;
        float gain = advantage * a.log_prob[i], by_log_prob = -advantage;
        if (a.old_log_prob) {
            float old = a.old_log_prob[s];
            if (a.proximal) {
                const float now = a.log_prob[i], behaviour = fmaxf(old, now - (float)a.log_importance);
                old = clamp(a.proximal[s], now - (float)a.log_ratio, now + (float)a.log_ratio);
                advantage *= exponential(old - behaviour);
            }
            const float change = a.log_prob[i] - old, ratio = exponential(change);
            const float unclipped = ratio * advantage, clipped = clamp(ratio, 1 - reach, 1 + reach) * advantage;
            gain = clipped < unclipped ? clipped : unclipped;
            by_log_prob = clipped < unclipped ? 0 : -unclipped;
            sums[APPROX_KL] += own * (ratio - 1 - change), sums[CLIP_FRACTION] += own * (fabsf(ratio - 1) > reach);
        }
        float error = a.value[i] - a.target[s], by_value = error;
        const float moved = a.value[i] - a.old_value[s];
        if (value_clip > 0 && fabsf(moved) > value_clip) {
            const float near = a.old_value[s] + clamp(moved, -value_clip, value_clip) - a.target[s];
            if (fabsf(near) > fabsf(error)) error = near, by_value = 0;
        }
        sums[POLICY_LOSS] -= own * gain, sums[VALUE_LOSS] += own * (0.5f * error * error);
        sums[ENTROPY] += own * a.entropy[i];
        a.log_prob[i] = by_log_prob * (own * weight);
        a.entropy[i] = -(float)a.beta * (own * weight);
        a.value[i] = (float)a.value_coefficient * by_value * (own * weight);
    }
    FOR(k, POLICY_TERMS) a.terms[k] = sums[k] * weight;
    a.terms[EXPLAINED_VARIANCE] = explained_variance(errors, targets);
    a.terms[LOSS] = a.terms[POLICY_LOSS] - (float)a.beta * a.terms[ENTROPY] + a.value_coefficient * a.terms[VALUE_LOSS];
    return DONE;
}
