/* A policy exported by Slipstream: C99, no includes, no allocation.
 *
 * env: Pendulum-v1
 * algorithm: a3c
 * steps: 400
 * observation[0..2]: Box([-1. -1. -8.], [1. 1. 8.], (3,), float32)
 * action: Box(-2.0, 2.0, (1,), float32)
 *
 *     policy_action action[POLICY_ACTIONS];
 *     float state[POLICY_STATE + 1] = {0};             (zero it again when an episode starts)
 *     if (policy_act(observation, 0, state, action) == POLICY_NOT_FINITE) { ... }
 *
 * `observation` has POLICY_OBSERVATIONS numbers in the environment's units: the entries of a Dict or Tuple in the order of
 * the space, arrays row by row, and a discrete entry as its value. `mask` is 0, or has POLICY_CHOICES flags that are 1
 * for the allowed actions. `state` may be 0 if POLICY_STATE is 0. `action` is deterministic, in the environment's units.
 * If a number of the observation is not finite, `state` stays as it was, and `action` is 0 or the bound nearest to it.
 */
#ifndef POLICY_H
#define POLICY_H

#define POLICY_OBSERVATIONS 3
#define POLICY_ACTIONS 1
#define POLICY_PARAMETERS 2
#define POLICY_CHOICES 0
#define POLICY_STATE 0
#define POLICY_OK 0
#define POLICY_NOT_FINITE 1

typedef float policy_input;
typedef float policy_action;

static const float policy_c1[3] = {
    -7.50408828e-01f, 2.03322340e-02f, -6.21542335e-02f,
};
static const float policy_c2[3] = {
    4.39252043e+00f, 1.61239111e+00f, 3.96183044e-01f,
};
static const float policy_c5[24] = {
    3.40688348e-01f, 8.95248711e-01f, -3.33947182e-01f, 6.25961065e-01f, 3.34486306e-01f, 5.46776056e-01f,
    -2.29231268e-01f, 3.61521900e-01f, 2.30491638e-01f, 4.18610334e-01f, 6.76271468e-02f, -1.45719498e-01f,
    1.75689206e-01f, -1.16487646e+00f, -4.30768609e-01f, 4.45150375e-01f, -8.11376989e-01f, 7.25956023e-01f,
    -1.18871190e-01f, -7.29829848e-01f, 2.91254818e-01f, 1.19995594e-01f, -9.88165140e-02f, -3.82418394e-01f,
};
static const float policy_c6[8] = {
    5.67028858e-03f, -4.66928352e-03f, -6.31874055e-03f, -5.93046332e-03f, -5.96762076e-03f, 8.05722643e-03f,
    6.58430718e-03f, -5.56953764e-03f,
};
static const float policy_c7[8] = {
    9.78419557e-04f, -3.97534575e-03f, -1.64670276e-03f, -5.95469307e-03f, -5.71948895e-03f, 2.41905265e-03f,
    8.45505763e-03f, -6.82023400e-03f,
};
static const float policy_c8[1] = {
    6.76526455e-03f,
};
static const float policy_middle[1] = {
    0.00000000e+00f,
};
static const float policy_stretch[1] = {
    2.00000000e+00f,
};
static const float policy_low[1] = {
    -2.00000000e+00f,
};
static const float policy_high[1] = {
    2.00000000e+00f,
};
static const float policy_fallback[1] = {
    0.00000000e+00f,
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

/* For x <= 0, as in a softmax. */
static inline float policy_exp(float x) { return x < -18.0f ? 0.0f : 1.0f / (1.0f + policy_expm1(-x)); }

/* Heron's method, which approaches the root of a positive number from above. */
static inline float policy_sqrt(float x) {
    float root = x + 1.0f, next;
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

/* As policy_act; `parameters` also gets the logits, the Q-values, or the means and log standard deviations. */
static inline int policy_step(const policy_input *observation, const unsigned char *mask, float *state, float *parameters,
                         policy_action *action) {
    float work[19];
    long r = 0, i;
    int is_finite = 1;
    (void)mask, (void)state, (void)r;
    for (i = 0; i < POLICY_OBSERVATIONS; i++) is_finite &= policy_is_finite((float)observation[i]);
    if (!is_finite) {
        for (i = 0; i < POLICY_PARAMETERS; i++) parameters[i] = 0.0f;
        for (i = 0; i < POLICY_ACTIONS; i++) action[i] = policy_fallback[i];
        return POLICY_NOT_FINITE;
    }
    for (i = 0; i < 3; i++) work[0 + i] = (float)observation[i];
    for (i = 0; i < 3; i++) work[3 + i] = work[0 + i] - policy_c1[i];
    for (i = 0; i < 3; i++) work[0 + i] = work[3 + i] * policy_c2[i];
    for (i = 0; i < 3; i++) work[3 + i] = work[0 + i] < -1.00000000e+01f ? -1.00000000e+01f : work[0 + i];
    for (i = 0; i < 3; i++) work[0 + i] = work[3 + i] > 1.00000000e+01f ? 1.00000000e+01f : work[3 + i];
    policy_linear(&work[0 + 0], &policy_c5[0], &policy_c6[0], &work[3 + 0], 1, 3, 8);
    for (i = 0; i < 8; i++) work[11 + i] = policy_tanh(work[3 + i]);
    policy_linear(&work[11 + 0], &policy_c7[0], &policy_c8[0], &work[0 + 0], 1, 8, 1);
    for (i = 0; i < 1; i++) work[1 + i] = work[0 + 0];
    for (i = 0; i < 1; i++) work[1 + 1 + i] = 2.40754033e-03f;
    for (i = 0; i < 2; i++) parameters[i] = work[1 + i];
    for (i = 0; i < 1; i++) action[i] = policy_clip(policy_middle[i] + policy_stretch[i] * parameters[i], policy_low[i], policy_high[i]);
    return POLICY_OK;
}

static inline int policy_act(const policy_input *observation, const unsigned char *mask, float *state, policy_action *action) {
    float parameters[POLICY_PARAMETERS];
    return policy_step(observation, mask, state, parameters, action);
}

#endif
