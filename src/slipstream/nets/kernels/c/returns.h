/* V-trace and, as its on-policy case, GAE; `slipstream/returns.py` defines both. */

/* Sets `change` = v_t - V(x_t), `delta` (the TD error), `carried` = gamma (v_{t+1} - V(x_{t+1})) and `rho`. Without a
 * `log_ratio` of target and behaviour policy, `change` is the generalized advantage estimate. Returns the mean of
 * (ratio - 1) - log ratio over the valid steps.
 */
KERNEL(vtrace, const float *reward, *bootstrap OF(T, B);
       const bool *terminated, *truncated, *valid, *has_bootstrap OF(T, B);
       const bool *starts OF(U, B); OPTIONAL const bool *flip OF(T, B); const float *value OF(U, B);
       OPTIONAL const float *log_ratio OF(T, B); double gamma, lambda, rho_bar, c_bar;
       float *change, *delta, *carried, *rho OF(T, B); Size T, B, U) {
    REQUIRE(a.U == a.T + 1);
    const float gamma = a.gamma, lambda = a.lambda;
    double divergence = 0, steps = 0;
    FOR(b, a.B) {
        /* of the step at t, which lasts until the agent's next turn */
        float reward = 0, next_value = 0, later = 0;
        bool terminated = false, truncated = false, then_waits = false;
        for (Index t = a.T - 1; t >= 0; t--) {
            const Index i = t * a.B + b;
            if (then_waits && !a.terminated[i] && !a.truncated[i]) {
                reward += a.reward[i];
            } else {
                reward = a.reward[i], next_value = a.has_bootstrap[i] ? a.bootstrap[i] : a.value[i + a.B];
                terminated = a.terminated[i], truncated = a.truncated[i];
            }
            const float log_ratio = a.log_ratio && a.valid[i] ? clamp(a.log_ratio[i], -20, 20) : 0;
            const float ratio = a.log_ratio ? exponential(log_ratio) : 1;
            const float discount = a.flip && a.flip[i] ? -gamma : gamma;
            a.rho[i] = clamp(ratio, 0, a.rho_bar);
            a.delta[i] = a.valid[i] ? reward + (terminated ? 0 : discount * next_value) - a.value[i] : 0;
            a.carried[i] = a.valid[i] && !terminated && !truncated ? discount * later : 0;
            a.change[i] = fmaf(a.rho[i], a.delta[i], lambda * clamp(ratio, 0, a.c_bar) * a.carried[i]);
            then_waits = !a.valid[i] && !a.starts[i + a.B];
            if (!then_waits) later = a.change[i];
            divergence += ratio - 1 - log_ratio, steps += a.valid[i];
        }
    }
    return VALUE(steps ? divergence / steps : 0);
}
