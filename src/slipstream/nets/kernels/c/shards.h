/* Threads that each compute shards of one gradient; `workers/updates/shards.py` starts them.
 *
 * `signals` has a cache line for each thread. The first thread's holds the number of the update that is wanted, and
 * each other one's the number that it has finished. A negative number ends the others, or reports a failure.
 */

/* A waiting thread first spins, then offers its core to others, and sleeps when that has taken long too. */
enum { SPINS = 200, YIELDS = 2000 };

/* Leave the core's units to its other hardware thread. */
INLINE void pause_spinning(void) {
#if defined(__x86_64__)
    __builtin_ia32_pause();
#elif defined(__aarch64__)
    __asm__ volatile("yield");
#endif
}

/* Wait while `*word` is `old`, and return its new value. */
static int64_t await_change(const int64_t *word, int64_t old) {
    int64_t now;
    for (Index spins = 0; (now = __atomic_load_n(word, __ATOMIC_ACQUIRE)) == old; spins++) {
        if (spins < SPINS) pause_spinning();
        else if (spins < SPINS + YIELDS) yield_core();
        else sleep_while_equal(word, old);
    }
    return now;
}

/* Count one more update as wanted by the first thread, or as finished by another. */
KERNEL(signal_update, int64_t *signals OF(T, L); Index thread; Size T, L) {
    REQUIRE(a.thread >= 0 && a.thread < a.T && a.L > 0);
    store_and_wake(a.signals + a.thread * a.L, a.signals[a.thread * a.L] + 1);
    return DONE;
}

/* Tell the others that this thread takes part in no further update. */
KERNEL(signal_end, int64_t *signals OF(T, L); Index thread; Size T, L) {
    REQUIRE(a.thread >= 0 && a.thread < a.T && a.L > 0);
    store_and_wake(a.signals + a.thread * a.L, -1);
    return DONE;
}

/* Wait until the first thread wants a further update of this one; stops if it wants none. */
KERNEL(await_update, const int64_t *signals OF(T, L); Index thread; Size T, L) {
    REQUIRE(a.thread > 0 && a.thread < a.T && a.L > 0);
    return await_change(a.signals, a.signals[a.thread * a.L]) < 0 ? STOP : DONE;
}

/* Wait for the other threads. Then set the mean of the shards' gradients and terms, in the order of the shards and
 * weighted by their `rows` that are not -1. Stops afterwards if `*once`.
 */
KERNEL(sum_shards, const int64_t *signals OF(T, L); const int64_t *rows OF(K, R); const float *gradients OF(K, N);
       const double *shard_terms OF(K, M); float *gradient OF(N); double *terms OF(M); const int64_t *once OF(O);
       Size T, L, K, R, N, M, O) {
    REQUIRE(a.T > 0 && a.L > 0 && a.O == 1);
    for (Index thread = 1; thread < a.T; thread++)
        if (await_change(a.signals + thread * a.L, *a.signals - 1) < 0) return (Result){.error = "lost a thread"};
    Index total = 0;
    FOR(i, a.K * a.R) total += a.rows[i] >= 0;
    memset(a.gradient, 0, a.N * sizeof(float));
    memset(a.terms, 0, a.M * sizeof(double));
    FOR(k, a.K) {
        Index count = 0;
        FOR(i, a.R) count += a.rows[k * a.R + i] >= 0;
        if (!count) continue;
        const float share = (double)count / total, *own = a.gradients + k * a.N;
        INDEPENDENT FOR(i, a.N) a.gradient[i] = fmaf(share, own[i], a.gradient[i]);
        FOR(m, a.M) a.terms[m] += share * a.shard_terms[k * a.M + m];
    }
    return *a.once ? STOP : DONE;
}
