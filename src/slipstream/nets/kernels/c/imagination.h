/* The rollouts of `algos/mbpg.py` in its model, and backpropagation through them.
 *
 * A row of `x` is the model's input: the state (observation, trace, last action), the action, and the exogenous change.
 * A row of `outcomes` is the next observation, its change, and the action. With a policy, `actions` are its noise, and
 * the changes get `errors` and keep the observations within their ranges. The last features of an observation
 * may be errors, which `Losses.derive_errors` computes from the others.
 */

typedef struct {
    const int32_t *sources;
    const float *coefficients;
    Index count, features;
} ErrorFeatures;

static const float COMPRESSION_WIDTHS[] = {1, 8, 64, 512};

static bool errors_fit(ErrorFeatures e) {
    bool is_outside = false;
    FOR(k, 2 * e.count) is_outside |= e.sources[k] < 0 || e.sources[k] >= e.features - e.count;
    return !is_outside;
}

INLINE float compute_error(ErrorFeatures e, Index k, const float *obs) {
    const float *c = e.coefficients + k;
    return fmaf(c[0], obs[e.sources[k]], fmaf(c[e.count], obs[e.sources[e.count + k]], c[2 * e.count]));
}

static void derive_errors(ErrorFeatures e, float *obs, float *copy) {
    FOR(k, e.count) {
        const float u = compute_error(e, k, obs), *c = e.coefficients + 3 * e.count + k;
        float compressed = 0;
        FOR(w, 4) compressed += u / (fabsf(u) + COMPRESSION_WIDTHS[w]);
        const Index j = e.features - e.count + k;
        obs[j] = copy[j] = fmaf(c[0], u, fmaf(c[e.count], compressed, c[2 * e.count]));
    }
}

/* Moves the gradient of the errors, which is `d` + `d_outcome`, to their sources. */
static void reverse_errors(ErrorFeatures e, const float *obs, const float *d_outcome, float *d) {
    FOR(k, e.count) {
        const float size = fabsf(compute_error(e, k, obs)), *c = e.coefficients + k;
        float slope = 0;
        FOR(w, 4) slope += COMPRESSION_WIDTHS[w] / ((size + COMPRESSION_WIDTHS[w]) * (size + COMPRESSION_WIDTHS[w]));
        const Index j = e.features - e.count + k;
        const float d_error = (d[j] + d_outcome[j]) * fmaf(c[4 * e.count], slope, c[3 * e.count]);
        d[e.sources[k]] = fmaf(c[0], d_error, d[e.sources[k]]);
        d[e.sources[e.count + k]] = fmaf(c[e.count], d_error, d[e.sources[e.count + k]]);
        d[j] = -d_outcome[j];
    }
}

KERNEL(imagine, const float *model OF(W); Index model_width; float *model_tape OF(L);
       OPTIONAL const float *policy OF(V); Index policy_width; float *policy_tape OF(K);
       const float *ratio, *modelled OF(N); OPTIONAL const int32_t *sources OF(S, E);
       OPTIONAL const float *coefficients OF(C, E); const float *low, *high OF(N); double decay;
       const float *actions OF(T, B, M);
       const float *given, *errors OF(T, B, N); float *x OF(U, B, I); float *outcomes OF(T, B, J);
       Size W, L, V, K, N, S, C, E, T, B, M, U, I, J) {
    const Index n = a.N, m = a.M;
    REQUIRE(a.U == a.T + 1 && a.I == 3 * n + 2 * m && a.J == 2 * n + m && a.B > 0);
    const ErrorFeatures derived = {a.sources, a.coefficients, a.sources ? a.E : 0, n};
    REQUIRE(!a.sources || (a.coefficients && a.S == 2 && a.C == 6 && errors_fit(derived)));
    SkipNet model = {.inputs = a.I, .width = a.model_width, .outputs = n, .activation = SKIP_SILU};
    SkipNet policy = {.inputs = n, .width = a.policy_width, .outputs = m, .activation = SKIP_TANH};
    model.is_frozen = a.policy;
    REQUIRE(open_tape(&model, a.W, a.model_tape, a.L, a.T * a.B));
    REQUIRE(!a.policy || open_tape(&policy, a.V, a.policy_tape, a.K, a.T * a.B));
    const bool has_memory =
        pack_skip_net(&model, a.model, false) && (!a.policy || pack_skip_net(&policy, a.policy, false));
    const float decay = a.decay;
    double saturation = 0;
    for (Index first = 0; has_memory && first < a.T * a.B; first += a.B) {
        const Matrix x = row_major(a.x + first * a.I, a.B, a.I);
        const Matrix raw = a.policy ? run_skip_net(&policy, x, first) : ABSENT;
        FOR(b, a.B) {
            float *now = x.at + b * a.I;
            FOR(j, m) {
                float action = a.actions[(first + b) * m + j];
                if (a.policy) {
                    const float output = raw.at[b * raw.down + j], excess = output - clamp(output, -1, 1);
                    action = clamp(hyperbolic_tangent(output) + action, -1, 1);
                    saturation += excess * excess;
                }
                now[a.J + j] = now[a.B * a.I + 2 * n + j] = a.outcomes[(first + b) * a.J + 2 * n + j] = action;
            }
            memcpy(now + a.J + m, a.given + (first + b) * n, n * sizeof(float));
        }
        const Matrix predicted = run_skip_net(&model, x, first);
        FOR(b, a.B) {
            const float *now = x.at + b * a.I, *errors = a.errors + (first + b) * n;
            float *next = x.at + (a.B + b) * a.I, *outcome = a.outcomes + (first + b) * a.J;
            float *output = predicted.at + b * predicted.down;
            INDEPENDENT FOR(j, n) {
                float change = fmaf(output[j], a.modelled[j], now[a.J + m + j]), unclipped = change;
                if (a.policy) {
                    unclipped += errors[j];
                    change = clamp(unclipped, (a.low[j] - now[j]) / a.ratio[j], (a.high[j] - now[j]) / a.ratio[j]);
                }
                output[j] = change == unclipped ? 1.f : 0.f; /* for the backward pass */
                outcome[j] = next[j] = fmaf(change, a.ratio[j], now[j]);
                outcome[n + j] = change;
                next[n + j] = fmaf(decay, now[n + j] - change, change);
            }
            derive_errors(derived, next, outcome);
        }
    }
    deallocate(model.room);
    deallocate(policy.room);
    return has_memory ? VALUE(saturation) : NO_MEMORY;
}

/* No row's norm exceeds `factor` times the mean of all. */
static void clip_rows(Matrix m, float factor, float *norms) {
    float sum = 0;
    FOR(i, m.rows) {
        const float *row = m.at + i * m.down;
        sum += norms[i] = sqrtf(dot_product(row, row, m.columns));
    }
    const float most = factor * sum / m.rows;
    FOR(i, m.rows) if (norms[i] > most) FOR(j, m.columns) m.at[i * m.down + j] *= most / norms[i];
}

/* `d_state` comes as the gradient of the last states. `gradient` is the policy's, or without one the model's. */
KERNEL(imagine_backward, const float *model OF(W); Index model_width; float *model_tape OF(L);
       OPTIONAL const float *policy OF(V); Index policy_width; float *policy_tape OF(K);
       const float *ratio, *modelled OF(N); OPTIONAL const int32_t *sources OF(S, E);
       OPTIONAL const float *coefficients OF(C, E); double decay, penalty, clip; const float *x OF(U, B, I);
       const float *d_outcomes OF(T, B, J); float *d_state OF(B, J); float *gradient OF(G);
       Size W, L, V, K, N, S, C, E, U, B, I, T, J, G) {
    const Index n = a.N, m = a.J - 2 * n;
    REQUIRE(a.U == a.T + 1 && m > 0 && a.I == 3 * n + 2 * m && a.G == (a.policy ? a.V : a.W) && a.B > 0);
    const ErrorFeatures derived = {a.sources, a.coefficients, a.sources ? a.E : 0, n};
    REQUIRE(!a.sources || (a.coefficients && a.S == 2 && a.C == 6 && errors_fit(derived)));
    SkipNet model = {.inputs = a.I, .width = a.model_width, .outputs = n};
    SkipNet policy = {.inputs = n, .width = a.policy ? a.policy_width : 0, .outputs = m};
    REQUIRE(open_tape(&model, a.W, a.model_tape, a.L, a.T * a.B));
    REQUIRE(!a.policy || open_tape(&policy, a.V, a.policy_tape, a.K, a.T * a.B));
    float *scratch = allocate(count_skip_scratch(&model, a.B) + count_skip_scratch(&policy, a.B));
    bool has_memory =
        scratch && pack_skip_net(&model, a.model, true) && (!a.policy || pack_skip_net(&policy, a.policy, true));
    const float decay = a.decay, penalty = 2 * a.penalty;
    for (Index first = (a.T - 1) * a.B; has_memory && first >= 0; first -= a.B) {
        FOR(b, a.B) {
            const float *d_outcome = a.d_outcomes + (first + b) * a.J;
            float *d = a.d_state + b * a.J, *output = model.out.at + (first + b) * model.out.down;
            reverse_errors(derived, a.x + (first + a.B + b) * a.I, d_outcome, d);
            INDEPENDENT FOR(j, n) {
                const float d_obs = d[j] + d_outcome[j], d_change = fmaf(1 - decay, d[n + j], d_outcome[n + j]);
                d[j] = output[j] != 0 ? d_obs : -d_change / a.ratio[j];
                d[n + j] *= decay;
                output[j] *= a.modelled[j] * fmaf(a.ratio[j], d_obs, d_change);
            }
        }
        const Matrix d_x = reverse_skip_net(&model, first, a.B, true, scratch);
        FOR(b, a.B) {
            const float *d_input = d_x.at + b * d_x.down;
            float *d = a.d_state + b * a.J;
            if (a.policy) FOR(j, m) {
                float *output = policy.out.at + (first + b) * policy.out.down + j;
                const float d_action = d[2 * n + j] + a.d_outcomes[(first + b) * a.J + 2 * n + j] + d_input[a.J + j];
                const float mean = hyperbolic_tangent(*output);
                const float slope = fabsf(a.x[(first + b) * a.I + a.J + j]) < 1 ? fmaf(-mean, mean, 1) : 0;
                *output = fmaf(slope, d_action, penalty * (*output - clamp(*output, -1, 1)));
            }
            INDEPENDENT FOR(j, 2 * n) d[j] += d_input[j];
            FOR(j, m) d[2 * n + j] = d_input[2 * n + j];
        }
        if (!a.policy) continue;
        const Matrix d_obs = reverse_skip_net(&policy, first, a.B, true, scratch);
        FOR(b, a.B) FOR(j, n) a.d_state[b * a.J + j] += d_obs.at[b * d_obs.down + j];
        clip_rows(row_major(a.d_state, a.B, a.J), a.clip, scratch);
    }
    if (has_memory)
        has_memory = sum_skip_gradient(a.policy ? &policy : &model, row_major(a.x, a.T * a.B, a.I), a.gradient);
    deallocate(model.room);
    deallocate(policy.room);
    deallocate(scratch);
    return has_memory ? DONE : NO_MEMORY;
}
