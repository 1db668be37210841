/* The parameter store's protocol for ordinary updates, so that many can follow each other without Python.
 *
 * `store/parameters.py` defines the protocol, and `workers/updates/bursts.py` says what is ordinary. At anything else
 * these kernels stop before they change the store, and Python makes that update.
 */

typedef struct { /* `Header` of store/layout.py; a slot continues with weights, Adam's moments, target and step count */
    int64_t tick, version, steps, entries, checksum, target, moments, stage;
} Header;

typedef struct { /* `ENTRY` of store/recording.py; the caller has filled `identity` */
    int64_t tick, pulled, version, steps, checksum;
    double loss, norm;
    uint8_t identity[16];
} Entry;

typedef struct { /* `Contribution.HEAD` of store/contribution.py, and one more number */
    int64_t flags, samples, rows, tick, version, worker, incarnation, rollout, fingerprint;
    double loss, norm;
    int64_t in_burst; /* tick + 1 while its worker waits for that round in `meet` */
} Offer;

enum { COLLECT, LEARN }; /* `Stage` of store/layout.py */

/* A row of the log of a burst: times, the staleness, the gradients that this worker has applied and the norm of their
 * mean, then the terms of the loss. */
enum { BEGUN, PULLED, COMPUTED, LOCKED, PUBLISHED, STALENESS, APPLIED, NORM, LOGGED_TERMS };

INLINE Header *slot_of(const uint8_t *slots, Index count, Index bytes, uint64_t tick) {
    return (Header *)(slots + tick % count * bytes);
}

/* Copy the newest version, and the rows of the batch for update `*done`.
 *
 * Stops unless the control words at `watched[i][0]` are `watched[i][1]` and the version has these `steps` and,
 * unless that is 0, the `moments` of this tick.
 */
KERNEL(pull, const uint8_t *slots OF(S, Z); const int64_t *tick OF(O); const int64_t *control OF(C);
       const int64_t *watched OF(M, P); Index steps, moments; int64_t *header OF(H); float *weights OF(N);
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
    log[BEGUN] = read_clock();
    const int64_t tick = __atomic_load_n(a.tick, __ATOMIC_ACQUIRE);
    const Header *slot = slot_of(a.slots, a.S, a.Z, tick);
    memcpy(a.weights, slot + 1, a.N * sizeof(float));
    if (a.target) memcpy(a.target, (const float *)(slot + 1) + 3 * a.N, a.N * sizeof(float));
    memcpy(a.header, slot, sizeof(Header));
    __atomic_thread_fence(__ATOMIC_ACQUIRE);
    const Header *seen = (const Header *)a.header;
    const bool lapped = __atomic_load_n(a.tick, __ATOMIC_RELAXED) - tick >= a.S - 1 || seen->tick != tick;
    if (lapped || seen->steps != a.steps || (a.moments && seen->moments != a.moments)) return STOP;
    memcpy(a.rows, a.order + *a.done * a.R, a.R * sizeof(int64_t));
    log[PULLED] = read_clock();
    return DONE;
}

/* Fill `next` with the version after `now`: an Adam step, and Polyak averaging if `tau` is not 0. */
static void next_version(const Header *now, Header *next, Index bytes, const float *gradient, Index n, double rate,
                         double epsilon, double tau, int64_t stage) {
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
    made.tick++, made.version++, made.checksum = 0, made.stage = stage;
    if (tau) made.target = made.version;
    *next = made;
}

static void clip(float *gradient, Index n, double norm, double max_norm) {
    const float scale = max_norm / norm;
    if (0 < max_norm && max_norm < norm) FOR(i, n) gradient[i] *= scale;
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
    clip(a.gradient, a.N, norm, a.max_norm);

    double *log = a.log + *a.done * a.L;
    log[COMPUTED] = read_clock();
    if (!lock_file(a.lock)) return STOP;
    *a.holder = a.worker + 1;
    log[LOCKED] = read_clock();
    const Header *pulled = (const Header *)a.header, now = *slot_of(a.slots, a.S, a.Z, *a.tick);
    Entry entry;
    memcpy(&entry, a.entries + *a.done * a.E, sizeof entry);
    entry.tick = now.tick + 1, entry.pulled = pulled->tick, entry.version = now.version + 1, entry.steps = now.steps;
    entry.loss = a.terms[0], entry.norm = norm;
    bool ordinary = now.steps == pulled->steps && now.version < a.until && now.moments > 0;
    if (ordinary && a.record >= 0)
        ordinary = write_at(a.record, &entry, sizeof entry, a.record_start + now.entries * a.E);
    if (ordinary) {
        Header *next = slot_of(a.slots, a.S, a.Z, entry.tick);
        next_version(slot_of(a.slots, a.S, a.Z, now.tick), next, a.Z, a.gradient, a.N, a.rate, a.epsilon, a.tau,
                     COLLECT);
        next->entries += a.record >= 0;
        __atomic_store_n(a.tick, entry.tick, __ATOMIC_RELEASE);
    }
    *a.holder = 0;
    unlock_file(a.lock);
    if (!ordinary) return STOP;
    log[PUBLISHED] = read_clock(), log[STALENESS] = now.version - pulled->version, log[APPLIED] = 1, log[NORM] = norm;
    memcpy(log + LOGGED_TERMS, a.terms, a.T * sizeof(double));
    memcpy(a.entries + (*a.done)++ * a.E, &entry, sizeof entry);
    return DONE;
}

/* The arguments of `meet` that describe a round of `sync`: each worker's counters, offer and gradient. */
typedef struct {
    double *counters;
    uint8_t *offers;
    float *gradients;
    Index workers, counters_each, offer_bytes, weights, active, offered;
} Round;

INLINE Offer *offer_of(Round r, Index worker) { return (Offer *)(r.offers + worker * r.offer_bytes); }

INLINE double counter_of(Round r, Index worker, Index which) {
    double found;
    __atomic_load(r.counters + worker * r.counters_each + which, &found, __ATOMIC_ACQUIRE);
    return found;
}

enum { INCOMPLETE = -1, NOT_IN_BURSTS = -2 };

/* The worker that applies the round of `tick`. It is always the first, whose caches hold the optimizer's state. */
static Index applier_of(Round r, int64_t tick) {
    Index first = INCOMPLETE;
    bool in_bursts = true;
    for (Index w = r.workers - 1; w >= 0; w--) {
        if (!counter_of(r, w, r.active)) continue;
        if (counter_of(r, w, r.offered) != tick + 1) return INCOMPLETE;
        in_bursts &= __atomic_load_n(&offer_of(r, w)->in_burst, __ATOMIC_ACQUIRE) == tick + 1;
        first = w;
    }
    return in_bursts ? first : NOT_IN_BURSTS;
}

/* The mean of a complete round's gradients, weighted by rows, and its entries for the record; returns their number. */
static Index average(Round r, const Header *now, float *mean, Entry *entries) {
    Index members[r.workers], count = 0, total = 0;
    FOR(w, r.workers) if (counter_of(r, w, r.active)) members[count++] = w, total += offer_of(r, w)->rows;
    memset(mean, 0, r.weights * sizeof(float));
    FOR(m, count) {
        const Offer *o = offer_of(r, members[m]);
        const float share = (double)o->rows / total, *gradient = r.gradients + members[m] * r.weights;
        INDEPENDENT FOR(i, r.weights) mean[i] += gradient[i] * share;
        const struct {
            uint32_t rollout;
            uint16_t worker, incarnation;
            uint8_t kind, spare[3];
            uint32_t fingerprint;
        } identity = {o->rollout, o->worker, o->incarnation, 1, {0}, 0};
        entries[m] = (Entry){now->tick + 1, now->tick, now->version + 1, now->steps, 0, o->loss, o->norm, {0}};
        memcpy(entries[m].identity, &identity, sizeof identity);
    }
    return count;
}

/* `commit` under the rule `sync`: offer the gradient, count it in `*done`, and wait until the round is applied.
 *
 * `own[*done]` is the offer without tick, version, loss and norm. Stops before it offers if the loss or the gradient is
 * not finite, or the version has reached `until`. Stops after it has offered if another worker is not in a burst, or
 * after `patience` seconds; then the caller finishes the round.
 */
KERNEL(meet, uint8_t *slots OF(S, Z); int64_t *tick, *holder OF(O); Index worker, lock, record, record_start;
       double *counters OF(W, C); Index active, offered; uint8_t *offers OF(W, B); float *gradients OF(W, N);
       const uint8_t *own OF(K, F); const int64_t *header OF(H); float *gradient OF(N); const double *terms OF(T);
       Index until; double max_norm, rate, epsilon, patience; int64_t *done OF(O); double *log OF(K, L);
       Size S, Z, O, W, C, B, N, K, F, H, T, L) {
    REQUIRE(a.S > 1 && a.Z % 64 == 0 && a.Z > (Index)sizeof(Header) + 12 * a.N && a.W <= 1024);
    REQUIRE(a.O == 1 && a.H * 8 == sizeof(Header) && a.T > 0 && a.L == LOGGED_TERMS + a.T);
    REQUIRE(a.F == offsetof(Offer, in_burst) && a.B % 8 == 0 && a.B >= (Index)sizeof(Offer));
    REQUIRE(*a.done >= 0 && *a.done < a.K && a.worker >= 0 && a.worker < a.W);
    REQUIRE(a.active >= 0 && a.active < a.C && a.offered >= 0 && a.offered < a.C);
    const Header *pulled = (const Header *)a.header;
    const double norm = sqrt(dot_product(a.gradient, a.gradient, a.N)), mark = pulled->tick + 1;
    if (!isfinite(norm) || !isfinite(a.terms[0]) || pulled->version >= a.until || pulled->moments <= 0) return STOP;

    const Round round = {a.counters, a.offers, a.gradients, a.W, a.C, a.B, a.N, a.active, a.offered};
    Offer *mine = memcpy(offer_of(round, a.worker), a.own + *a.done * a.F, a.F);
    mine->tick = pulled->tick, mine->version = pulled->version, mine->loss = a.terms[0], mine->norm = norm;
    mine->in_burst = pulled->tick + 1;
    memcpy(a.gradients + a.worker * a.N, a.gradient, a.N * sizeof(float));
    __atomic_store(a.counters + a.worker * a.C + a.offered, &mark, __ATOMIC_SEQ_CST);
    double *log = a.log + (*a.done)++ * a.L;
    log[COMPUTED] = log[LOCKED] = read_clock(), log[STALENESS] = log[APPLIED] = log[NORM] = 0;
    memcpy(log + LOGGED_TERMS, a.terms, a.T * sizeof(double));

    while (__atomic_load_n(a.tick, __ATOMIC_ACQUIRE) == pulled->tick) {
        const Index applier = applier_of(round, pulled->tick);
        log[LOCKED] = read_clock();
        if (applier == NOT_IN_BURSTS || log[LOCKED] - log[COMPUTED] > a.patience) break;
        if (applier != a.worker) {
            yield_core(); /* the worker that is awaited may need this core */
            continue;
        }
        if (!lock_file(a.lock)) break;
        *a.holder = a.worker + 1;
        if (*a.tick == pulled->tick && applier_of(round, pulled->tick) == a.worker) {
            const Header *now = slot_of(a.slots, a.S, a.Z, pulled->tick);
            Entry entries[a.W];
            const Index count = average(round, now, a.gradient, entries), bytes = count * sizeof(Entry);
            if (a.record < 0 || write_at(a.record, entries, bytes, a.record_start + now->entries * sizeof(Entry))) {
                Header *next = slot_of(a.slots, a.S, a.Z, now->tick + 1);
                log[APPLIED] = count, log[NORM] = sqrt(dot_product(a.gradient, a.gradient, a.N));
                clip(a.gradient, a.N, log[NORM], a.max_norm);
                next_version(now, next, a.Z, a.gradient, a.N, a.rate, a.epsilon, 0, LEARN);
                next->entries += a.record < 0 ? 0 : count;
                __atomic_store_n(a.tick, next->tick, __ATOMIC_RELEASE);
            }
        }
        *a.holder = 0;
        unlock_file(a.lock);
        break;
    }
    __atomic_store_n(&mine->in_burst, 0, __ATOMIC_RELEASE);
    log[PUBLISHED] = read_clock();
    return __atomic_load_n(a.tick, __ATOMIC_ACQUIRE) == pulled->tick ? STOP : DONE;
}
