# Classic control. Keys are environment ids (several with the same options: separated by spaces). What is below the
# name of an algorithm is laid over the rest when that algorithm is asked for; `algo` outside is A3C's. With
# `derived: true` only the algorithms with a section have a preset; the configuration of the others is derived.
# A section's `when` has further options for conditions, of which one must hold: NAME=VALUE if the user gives that, and
# NAME if they give another value than the preset's.
CartPole-v1 slipstream/CartPoleVaried-v1:
  copies: 8
  total_steps: 500_000
  target_return: 475.0
  reward_scale: 0.2  # values reach 100: on its way there a critic of tanh units saturates, and stays so
  algo:
    rollout_steps: 16
    gamma: 0.99
    gae_lambda: 1.0
    learning_rate: 3.0e-3
    schedule_steps: 400_000
    value_coefficient: 3.0  # the policy's steps are small until the critic is right
    max_gradient_norm: 1.0
    entropy: 0.0
  ppo:
    update: sync
    copies: 4
    algo:
      rollout_steps: 32
      epochs: 20
      minibatches: 1
      gamma: 0.98
      gae_lambda: 0.8
      learning_rate: 1.0e-3
      schedule_steps: 500_000  # the whole run: where it ends nothing more is learned
      clip_schedule: linear
  impala:
    algo:
      rollout_steps: 16
      gamma: 0.98
      trace_lambda: 0.95
      learning_rate: 3.0e-3
      schedule_steps: 400_000
      value_coefficient: 0.1
      max_gradient_norm: 1.5
      entropy: 0.0
  appo:
    copies: 4
    split:
      max_lag: 128
    algo:
      rollout_steps: 32
      epochs: 10
      minibatches: 1
      gamma: 0.98
      gae_lambda: 0.8
      learning_rate: 1.0e-3
      schedule_steps: 500_000
      clip_schedule: linear
  dqn:
    workers: 1
    copies: 8
    total_steps: 200_000
    normalize_observations: true  # angles are a tenth of positions: without it values diverge
    net:
      hidden: [64, 64]
      activation: relu
    replay:
      kind: uniform
      batch: 64
      samples_per_insert: 8.0
    algo:
      rollout_steps: 4
      learning_rate: 2.0e-3
      learning_rate_schedule: linear
      gamma: 0.99
      n_step: 3
      huber: false  # values near 100 are far from the first guess
      target_every: 1
      tau: 0.02
      explore_steps: 8_000
      explore_end: 0.02
  nstep_q:
    total_steps: 500_000
    target_return: null
    net:
      hidden: [128, 128]
      activation: relu
    algo:
      rollout_steps: 8
      gamma: 0.98
      learning_rate: 2.0e-3
      max_gradient_norm: 1.0
      target_every: 50
      explore_steps: 20_000
slipstream/CartPoleHidden-v1:
  copies: 16
  total_steps: 500_000
  target_return: 475.0
  normalize_observations: true
  normalize_rewards: true
  net:
    core: lstm
    core_size: 64
    hidden: [64]
  algo:
    rollout_steps: 16
    gamma: 0.98
    gae_lambda: 0.95
    learning_rate: 1.0e-3
    schedule_steps: 1_000_000
    value_coefficient: 0.5
    max_gradient_norm: 0.5
    entropy: 0.0
  ppo:
    update: sync
    copies: 8
    total_steps: 300_000
    algo:
      rollout_steps: 64
      epochs: 6
      minibatches: 4
      gamma: 0.98
      gae_lambda: 0.95
      learning_rate: 1.0e-3
  dqn:
    workers: 1
    copies: 8
    total_steps: 200_000
    normalize_rewards: false
    reward_scale: 0.1
    replay:
      batch: 256
      samples_per_insert: 8.0
    algo:
      rollout_steps: 8
      learning_rate: 1.0e-3
      gamma: 0.98
      n_step: 3
      huber: false
      target_every: 1
      tau: 0.02
      explore_steps: 8_000
      explore_end: 0.02
Acrobot-v1:
  copies: 16
  total_steps: 500_000
  normalize_observations: true
  normalize_rewards: true
  algo:
    rollout_steps: 8
    gamma: 0.99
    gae_lambda: 0.95
    learning_rate: 2.0e-3
    value_coefficient: 0.5
    max_gradient_norm: 0.5
    entropy: 0.0
  ppo:
    update: sync
    copies: 8
    total_steps: 200_000
    algo:
      rollout_steps: 128
      epochs: 4
      minibatches: 16
      gamma: 0.99
      gae_lambda: 0.95
      learning_rate: 1.0e-3
Pendulum-v1:
  derived: true
  algorithm: ppo
  total_steps: 200_000
  normalize_rewards: true
  sac: &pendulum
    total_steps: 20_000
    update: lock
    normalize_observations: false
    normalize_rewards: false
    algo:
      learning_rate: 1.0e-3
  td3: *pendulum
  tqc: *pendulum
  a3c:
    update: lock
    copies: 8
    total_steps: 1_000_000
    normalize_observations: false
    algo:
      rollout_steps: 8
      gamma: 0.9
      gae_lambda: 0.9
      learning_rate: 1.0e-3
      value_coefficient: 0.5
      max_gradient_norm: 0.5
      entropy: 0.0
slipstream/BitFlipping-v0:
  copies: 2
  total_steps: 300_000
  net:
    hidden: [256]
    activation: relu
  algo:
    hindsight: 1
    rollout_steps: 24
    gamma: 0.98
    learning_rate: 1.0e-3
    entropy: 0.01

slipstream/DeepSea-v0 deep-sea:
  copies: 16
  total_steps: 1_000_000
  target_return: 0.9
  explore: counts
  algo:
    rollout_steps: 20
    learning_rate: 3.0e-3
  dqn:
    explore: ucb
    copies: 4
    workers: 1
    net:
      hidden: [64]
      activation: relu
    algo:
      rollout_steps: 4
      explore_start: 0.0
      explore_end: 0.0
      learning_rate: 1.0e-3
      target_every: 50
    replay:
      kind: uniform
      capacity: 100_000
      start: 500
      batch: 128
      updates_per_step: 0.25
MountainCarContinuous-v0:
  algorithm: ppo
  update: sync
  copies: 8
  total_steps: 200_000
  target_return: 90.0
  explore: counts  # idling beats random exploration until the flag has been found
  normalize_observations: true
  normalize_rewards: true
  algo:
    rollout_steps: 256
    epochs: 8
    minibatches: 16
    gamma: 0.99
    gae_lambda: 0.95
    learning_rate: 1.0e-3
  sac: &mountain
    total_steps: 50_000
    update: lock
    normalize_observations: false
    normalize_rewards: false
  td3: *mountain
  tqc: *mountain
  a3c:
    update: lock
    total_steps: 400_000
    algo:
      rollout_steps: 16
      gamma: 0.99
      gae_lambda: 1.0
      learning_rate: 3.0e-3
