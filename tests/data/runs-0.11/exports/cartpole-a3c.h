/* A policy exported by Slipstream: C99, no includes, no allocation.
 *
 * env: CartPole-v1
 * algorithm: a3c
 * steps: 2205
 * observation[0..3]: Box([-4.8 -inf -0.41887903 -inf], [4.8 inf 0.41887903 inf], (4,), float32)
 * action: Discrete(2)
 *
 *     policy_action action[POLICY_ACTIONS];
 *     float state[POLICY_STATE + 1] = {0};             (zero it again when an episode starts)
 *     if (policy_act(observation, mask, state, action) != POLICY_OK) { ... }
 *
 * `observation` has POLICY_OBSERVATIONS numbers in the environment's units: the entries of a Dict or Tuple in the order of
 * the space, arrays row by row, and a discrete entry as its value. `mask` has POLICY_CHOICES flags that are 1 for the
 * allowed actions, and may be 0. `state` may be 0 if POLICY_STATE is 0. `action` is deterministic, in the
 * environment's units. After an error, `state` stays as it was, and `action` is 0 or the bound nearest to it.
 */
#ifndef POLICY_H
#define POLICY_H

#define POLICY_OBSERVATIONS 4
#define POLICY_ACTIONS 1
#define POLICY_PARAMETERS 2
#define POLICY_CHOICES 2
#define POLICY_STATE 0
#define POLICY_OK 0
#define POLICY_NOT_FINITE 1 /* a number of the observation, or of the network's outputs */
#define POLICY_NO_MASK 2    /* the policy was trained with masks, and `mask` is 0 */
#define POLICY_EMPTY_MASK 3 /* `mask` allows no action */
#define POLICY_NO_STATE 4   /* the policy has a state, and `state` is 0 */

typedef float policy_input;
typedef long policy_action;

static const float policy_c1[32] = {
    -2.05648541e-02f, 3.62030596e-01f, 8.13767761e-02f, -4.31018502e-01f, 3.61750364e-01f, 7.09659815e-01f,
    7.18355358e-01f, 7.10447133e-01f, -4.01692033e-01f, 3.11051846e-01f, -5.87099373e-01f, 3.71553034e-01f,
    -6.32552564e-01f, -5.76869965e-01f, 3.45510662e-01f, 6.39694214e-01f, -5.09257197e-01f, -1.45047123e-03f,
    8.71284083e-02f, -9.62077796e-01f, 2.93839902e-01f, -7.74894893e-01f, 2.67501444e-01f, -2.50669867e-01f,
    -8.88591290e-01f, 1.05452165e-01f, 3.51069987e-01f, -1.56884760e-01f, -1.12025961e-01f, 3.14414710e-01f,
    -8.76597047e-01f, 4.33447719e-01f,
};
static const float policy_c2[8] = {
    1.54802238e-03f, 2.01551057e-03f, -9.16690007e-03f, -1.61545258e-03f, -9.32684634e-03f, -1.30739501e-02f,
    1.14928558e-02f, 4.76360414e-03f,
};
static const float policy_c3[16] = {
    1.82038788e-02f, -1.09848995e-02f, 1.80492476e-02f, -1.26163736e-02f, -1.43680638e-02f, 7.23301247e-03f,
    1.41619742e-02f, -1.91715769e-02f, -1.11621618e-02f, 1.07067516e-02f, -9.67583526e-03f, 9.62196477e-03f,
    4.81395517e-03f, -9.14194994e-03f, 5.18062431e-03f, -1.00203799e-02f,
};
static const float policy_c4[2] = {
    -1.19263632e-02f, 1.19263604e-02f,
};
static const long policy_fallback[1] = {
    0,
};

static inline float policy_clip(float x, float low, float high) { return x < low ? low : x > high ? high : x; }

/* By its bits where their type is known, as -ffast-math removes a comparison. */
static inline int policy_is_finite(float x) {
#ifdef __UINT32_TYPE__
    volatile union { float number; __UINT32_TYPE__ bits; } value;
    value.number = x;
    return (value.bits & 0x7f800000ul) != 0x7f800000ul;
#else
    return x >= -3.40282347e+38f && x <= 3.40282347e+38f;
#endif
}

/* exp x - 1 for |x| <= 18: a Taylor series for x / 64, doubled six times. */
static inline float policy_expm1(float x) {
    const float r = policy_clip(x, -18.0f, 18.0f) / 64.0f;
    float m = r * (1.0f + r / 2 * (1.0f + r / 3 * (1.0f + r / 4 * (1.0f + r / 5 * (1.0f + r / 6)))));
    int i;
    for (i = 0; i < 6; i++) m *= m + 2.0f;
    return m;
}

static inline float policy_tanh(float x) {
    const float m = policy_expm1(x < 0.0f ? -2.0f * x : 2.0f * x);
    return (x < 0.0f ? -m : m) / (m + 2.0f);
}

static inline float policy_sigmoid(float x) { return 0.5f + 0.5f * policy_tanh(0.5f * x); }

static inline float policy_exp(float x) {
    float rest = policy_clip(x < 0.0f ? -x : x, 0.0f, 88.0f), power = 1.0f;
    if (x < -87.0f) return 0.0f;
    for (; rest > 18.0f; rest -= 18.0f) power *= 65659969.0f;
    power *= 1.0f + policy_expm1(rest);
    return x < 0.0f ? 1.0f / power : power;
}

/* log(1 + x) for x from -0.3 to 0.5: the series of 2 atanh z. */
static inline float policy_log_near_one(float x) {
    const float z = x / (2.0f + x), s = z * z;
    return 2.0f * z * (1.0f + s * (1.0f / 3 + s * (1.0f / 5 + s * (1.0f / 7 + s / 9))));
}

static inline float policy_log(float x) {
    int exponent = 0;
    if (x < 0.0f) return (x - x) / (x - x);
    if (x < 1.2e-38f) return -3e38f;
    for (x = policy_clip(x, 0.0f, 3e38f); x > 1.5f; x *= 0.5f) exponent++;
    for (; x < 0.75f; x *= 2.0f) exponent--;
    return 0.69314718f * (float)exponent + policy_log_near_one(x - 1.0f);
}

static inline float policy_log1p(float x) { return x > -0.3f && x < 0.5f ? policy_log_near_one(x) : policy_log(1.0f + x); }

/* A larger float has no fraction. */
static inline float policy_trunc(float x) { return x > -1e9f && x < 1e9f ? (float)(long)x : x; }

/* Heron's method, which approaches the root of a positive number from above. */
static inline float policy_sqrt(float x) {
    float root = x + 1.0f, next;
    if (x <= 0.0f) return x < 0.0f ? (x - x) / (x - x) : 0.0f;
    while ((next = 0.5f * (root + x / root)) < root) root = next;
    return root;
}

static inline void policy_linear(const float *x, const float *weight, const float *bias, float *y, long rows, long inputs,
                            long outputs) {
    long r, i, j;
    for (r = 0; r < rows; r++, x += inputs, y += outputs) {
        for (j = 0; j < outputs; j++) y[j] = bias[j];
        for (i = 0; i < inputs; i++)
            for (j = 0; j < outputs; j++) y[j] += x[i] * weight[i * outputs + j];
    }
}

static inline float policy_sum(const float *x, long n) {
    float sum = 0.0f;
    while (n--) sum += *x++;
    return sum;
}

static inline long policy_argmax(const float *x, long n) {
    long i, best = 0;
    for (i = 1; i < n; i++) best = x[i] > x[best] ? i : best;
    return best;
}

static inline float policy_max(const float *x, long n) { return x[policy_argmax(x, n)]; }

static inline int policy_allows(const unsigned char *mask, long n) {
    while (n--)
        if (mask[n]) return 1;
    return 0;
}

static inline int policy_fail(int status, float *parameters, policy_action *action) {
    long i;
    for (i = 0; i < POLICY_PARAMETERS; i++) parameters[i] = 0.0f;
    for (i = 0; i < POLICY_ACTIONS; i++) action[i] = policy_fallback[i];
    return status;
}

/* As policy_act; `parameters` also gets the logits, the Q-values, or the means and log standard deviations. */
static inline int policy_step(const policy_input *observation, const unsigned char *mask, float *state, float *parameters,
                         policy_action *action) {
    float work[20];
    long r = 0, i;
    int status = POLICY_OK;
    (void)mask, (void)state, (void)r;
    for (i = 0; i < POLICY_OBSERVATIONS; i++)
        if (!policy_is_finite((float)observation[i])) status = POLICY_NOT_FINITE;
    if (mask && !policy_allows(mask + 0, 2)) status = POLICY_EMPTY_MASK;
    if (status != POLICY_OK) return policy_fail(status, parameters, action);
    for (i = 0; i < 4; i++) work[0 + i] = (float)observation[i];
    policy_linear(&work[0 + 0], &policy_c1[0], &policy_c2[0], &work[4 + 0], 1, 4, 8);
    for (i = 0; i < 8; i++) work[12 + i] = policy_tanh(work[4 + i]);
    policy_linear(&work[12 + 0], &policy_c3[0], &policy_c4[0], &work[0 + 0], 1, 8, 2);
    for (i = 0; i < 2; i++) if (!policy_is_finite(policy_clip(work[0 + i], -1.0f, 1.0f))) return policy_fail(POLICY_NOT_FINITE, parameters, action);
    for (i = 0; i < 2; i++) parameters[i] = work[0 + i];
    for (i = 0; i < 2; i++) if (mask && !mask[i]) parameters[i] = -1e9f;
    action[0] = policy_argmax(parameters + 0, 2) + 0;
    return POLICY_OK;
}

static inline int policy_act(const policy_input *observation, const unsigned char *mask, float *state, policy_action *action) {
    float parameters[POLICY_PARAMETERS];
    return policy_step(observation, mask, state, parameters, action);
}

#endif
