# MuJoCo (extra mujoco). See classic.yaml for the form.
HalfCheetah-v5:
  algorithm: ppo
  update: sync
  copies: 4
  total_steps: 1_000_000
  normalize_observations: true
  normalize_rewards: true
  net:
    hidden: [256, 256]
    activation: relu
    log_std: -1.0
  algo:
    rollout_steps: 256
    epochs: 10
    minibatches: 8
    gamma: 0.98
    gae_lambda: 0.92
    learning_rate: 3.0e-4
    clip_range: 0.2
    entropy: 0.0
  appo:
    update: lock
    copies: 8
    algo:
      rollout_steps: 64
      epochs: 4
      minibatches: 2
      gamma: 0.98
      gae_lambda: 0.92
      learning_rate: 3.0e-4
      clip_range: 0.2
  a3c:
    update: lock
    copies: 4
    algo:
      rollout_steps: 16
      gamma: 0.98
      gae_lambda: 0.92
      learning_rate: 3.0e-4
      entropy: 0.0
  tqc: &values
    update: lock
    replay: {batch: 128, start: 10_000}  # batches of 256 take half as long again
    algo: {random_steps: 10_000}
  sac:
    <<: *values
    algo: {random_steps: 10_000, gamma: 0.98, tau: 0.02, learning_rate: 1.0e-3}  # a gait needs only a short horizon
  td3:
    <<: *values
    algo: {random_steps: 10_000, action_cost: 0.1}  # else actions may stick to their bounds
Hopper-v5 Walker2d-v5:
  algorithm: ppo
  update: sync
  copies: 4
  total_steps: 1_000_000
  normalize_observations: true
  normalize_rewards: true
  algo:
    rollout_steps: 256
    epochs: 10
    minibatches: 16
    gamma: 0.99
    gae_lambda: 0.95
    learning_rate: 3.0e-4
    clip_range: 0.2
    entropy: 0.0
  appo:
    update: lock
    copies: 8
    algo:
      rollout_steps: 64
      epochs: 4
      minibatches: 2
      gamma: 0.99
      gae_lambda: 0.95
      learning_rate: 3.0e-4
      clip_range: 0.2
  a3c:
    update: lock
    copies: 4
    algo:
      rollout_steps: 16
      gamma: 0.99
      gae_lambda: 0.95
      learning_rate: 3.0e-4
      entropy: 0.0
