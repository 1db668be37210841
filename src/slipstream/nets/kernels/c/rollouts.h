/* Kernels that move one step's arrays from and to a rollout's; `play_steps` of step_loop.h counts `*step`. */

#define STORE_STEP(From, To) \
    REQUIRE(a.O == 1 && *a.step >= 0 && (*a.step + 1) * a.N <= a.M); \
    const From *from = a.x; \
    To *to = a.steps + *a.step * a.N; \
    FOR(i, a.N) to[i] = (To)from[i]; \
    return DONE

/* out = steps[step] */
KERNEL(load_step, const float *steps OF(M); const int64_t *step OF(O); float *out OF(N); Size M, O, N) {
    REQUIRE(a.O == 1 && *a.step >= 0 && (*a.step + 1) * a.N <= a.M);
    memmove(a.out, a.steps + *a.step * a.N, a.N * sizeof(float));
    return DONE;
}

/* steps[step] = x */
KERNEL(store_step, const float *x OF(N); const int64_t *step OF(O); float *steps OF(M); Size N, O, M) {
    STORE_STEP(float, float);
}

KERNEL(store_flags, const bool *x OF(N); const int64_t *step OF(O); bool *steps OF(M); Size N, O, M) {
    STORE_STEP(bool, bool);
}

KERNEL(store_choices, const float *x OF(N); const int64_t *step OF(O); int64_t *steps OF(M); Size N, O, M) {
    STORE_STEP(float, int64_t);
}

KERNEL(store_rewards, const double *x OF(N); const int64_t *step OF(O); float *steps OF(M); Size N, O, M) {
    STORE_STEP(double, float);
}

KERNEL(add_rewards, const double *x OF(N); double *totals OF(N); Size N) {
    FOR(i, a.N) a.totals[i] += a.x[i];
    return DONE;
}
