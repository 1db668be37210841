/* The parameter store's protocol for ordinary updates, so that many can follow each other without Python.
 *
 * `store/parameters.py` defines the protocol, and `training/workers/bursts.py` says what is ordinary. At anything else
 * these kernels stop before they change the store, and Python makes that update.
 */

typedef struct { /* `Header` of store/layout.py; a slot continues with weights, Adam's moments, target and step count */
    int64_t tick, version, steps, entries, checksum, target, moments, spare;
} Header;

typedef struct { /* `ENTRY` of store/recording.py; the caller has filled `identity` */
    int64_t tick, pulled, version, steps, checksum;
    double loss, norm;
    uint8_t identity[16];
} Entry;

/* A row of the log of a burst: times, the staleness, then the terms of the loss. */
enum { BEGUN, PULLED, COMPUTED, LOCKED, PUBLISHED, STALENESS, LOGGED_TERMS };

static double seconds(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec + 1e-9 * now.tv_nsec;
}

INLINE Header *slot_of(const uint8_t *slots, Index count, Index bytes, uint64_t tick) {
    return (Header *)(slots + tick % count * bytes);
}

/* Copy the newest version, and the rows of the batch for update `*done`.
 *
 * Stops unless the control words at `watched[i][0]` are `watched[i][1]` and the version has these `steps`.
 */
KERNEL(pull, const uint8_t *slots OF(S, Z); const int64_t *tick OF(O); const int64_t *control OF(C);
       const int64_t *watched OF(M, P); Index steps; int64_t *header OF(H); float *weights OF(N);
       OPTIONAL float *target OF(N); const int64_t *order OF(K, R); int64_t *rows OF(R); const int64_t *done OF(O);
       double *log OF(K, L); Size S, Z, O, C, M, P, H, N, K, R, L) {
    REQUIRE(a.S > 1 && a.Z % 64 == 0 && a.Z >= (Index)sizeof(Header) + (a.target ? 16 : 4) * a.N);
    REQUIRE(a.O == 1 && a.P == 2 && a.H * 8 == sizeof(Header) && *a.done >= 0 && a.L > LOGGED_TERMS);
    if (*a.done >= a.K) return STOP;
    FOR(i, a.M) {
        REQUIRE(a.watched[2 * i] >= 0 && a.watched[2 * i] < a.C);
        if (__atomic_load_n(a.control + a.watched[2 * i], __ATOMIC_RELAXED) != a.watched[2 * i + 1]) return STOP;
    }
    double *log = a.log + *a.done * a.L;
    log[BEGUN] = seconds();
    const int64_t tick = __atomic_load_n(a.tick, __ATOMIC_ACQUIRE);
    const Header *slot = slot_of(a.slots, a.S, a.Z, tick);
    memcpy(a.weights, slot + 1, a.N * sizeof(float));
    if (a.target) memcpy(a.target, (const float *)(slot + 1) + 3 * a.N, a.N * sizeof(float));
    memcpy(a.header, slot, sizeof(Header));
    __atomic_thread_fence(__ATOMIC_ACQUIRE);
    const Header *seen = (const Header *)a.header;
    const bool lapped = __atomic_load_n(a.tick, __ATOMIC_RELAXED) - tick >= a.S - 1 || seen->tick != tick;
    if (lapped || seen->steps != a.steps) return STOP;
    memcpy(a.rows, a.order + *a.done * a.R, a.R * sizeof(int64_t));
    log[PULLED] = seconds();
    return DONE;
}

/* Fill `next` with the version after `now`: an Adam step, and Polyak averaging if `tau` is not 0. */
static void next_version(const Header *now, Header *next, Index bytes, const float *gradient, Index n, double rate,
                         double epsilon, double tau) {
    next->moments = 0; /* not known, in case this writer is killed midway */
    __atomic_thread_fence(__ATOMIC_SEQ_CST);
    const float *from = (const float *)(now + 1);
    float *to = (float *)(next + 1);
    const Index count = (tau ? 4 : 3) * n;
    memcpy(to + count, from + count, bytes - sizeof(Header) - count * sizeof(float));
    adam((adam_arguments){gradient, from, from + n, from + 2 * n, to, to + n, to + 2 * n,
                          ++to[count], rate, epsilon, n});
    if (tau) polyak((polyak_arguments){to, from + 3 * n, to + 3 * n, tau, n});
    Header made = *now;
    made.tick++, made.version++, made.checksum = 0;
    if (tau) made.target = made.version;
    *next = made;
}

/* Clip the gradient, apply it under the lock, record it and publish the version; then count it in `*done`.
 *
 * Stops if the loss `terms[0]` or the gradient is not finite, a term exceeds its limit, the gradient's first `resting`
 * elements are all 0, the store's steps have changed, or its version has reached `until`.
 */
KERNEL(commit, uint8_t *slots OF(S, Z); int64_t *tick, *holder OF(O); Index worker, lock, record, record_start;
       const int64_t *header OF(H); float *gradient OF(N); const double *terms, *limits OF(T); Index resting, until;
       double max_norm, rate, epsilon, tau; uint8_t *entries OF(K, E); int64_t *done OF(O); double *log OF(K, L);
       Size S, Z, O, H, N, T, K, E, L) {
    REQUIRE(a.S > 1 && a.Z % 64 == 0 && a.Z > (Index)sizeof(Header) + (a.tau ? 16 : 12) * a.N);
    REQUIRE(a.O == 1 && a.H * 8 == sizeof(Header) && a.E == sizeof(Entry) && a.T > 0 && a.L == LOGGED_TERMS + a.T);
    REQUIRE(*a.done >= 0 && *a.done < a.K && a.resting >= 0 && a.resting <= a.N);
    const double norm = sqrt(dot_product(a.gradient, a.gradient, a.N));
    if (!isfinite(norm) || !isfinite(a.terms[0])) return STOP;
    FOR(t, a.T) if (a.terms[t] > a.limits[t]) return STOP;
    if (a.resting && !any_nonzero((any_nonzero_arguments){a.gradient, a.resting}).value) return STOP;
    const float scale = a.max_norm / norm;
    if (0 < a.max_norm && a.max_norm < norm) FOR(i, a.N) a.gradient[i] *= scale;

    double *log = a.log + *a.done * a.L;
    log[COMPUTED] = seconds();
    if (flock(a.lock, LOCK_EX)) return STOP;
    *a.holder = a.worker + 1;
    log[LOCKED] = seconds();
    const Header *pulled = (const Header *)a.header, now = *slot_of(a.slots, a.S, a.Z, *a.tick);
    Entry entry;
    memcpy(&entry, a.entries + *a.done * a.E, sizeof entry);
    entry.tick = now.tick + 1, entry.pulled = pulled->tick, entry.version = now.version + 1, entry.steps = now.steps;
    entry.loss = a.terms[0], entry.norm = norm;
    bool ordinary = now.steps == pulled->steps && now.version < a.until && now.moments > 0;
    if (ordinary && a.record >= 0)
        ordinary = pwrite(a.record, &entry, sizeof entry, a.record_start + now.entries * a.E) == sizeof entry;
    if (ordinary) {
        Header *next = slot_of(a.slots, a.S, a.Z, entry.tick);
        next_version(slot_of(a.slots, a.S, a.Z, now.tick), next, a.Z, a.gradient, a.N, a.rate, a.epsilon, a.tau);
        next->entries += a.record >= 0;
        __atomic_store_n(a.tick, entry.tick, __ATOMIC_RELEASE);
    }
    *a.holder = 0;
    flock(a.lock, LOCK_UN);
    if (!ordinary) return STOP;
    log[PUBLISHED] = seconds(), log[STALENESS] = now.version - pulled->version;
    memcpy(log + LOGGED_TERMS, a.terms, a.T * sizeof(double));
    memcpy(a.entries + (*a.done)++ * a.E, &entry, sizeof entry);
    return DONE;
}
