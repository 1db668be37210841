# Box2D (extra box2d). See classic.yaml for the form.
LunarLander-v3:
  derived: true
  algorithm: ppo
  total_steps: 400_000
  normalize_observations: true
  normalize_rewards: true
  dqn:
    workers: 1
    update: lock
    total_steps: 300_000
    net:
      hidden: [128, 128]
      activation: relu
    replay:
      kind: uniform
      capacity: 200_000
      batch: 128
      samples_per_insert: 16.0
    algo:
      learning_rate: 1.0e-3
      learning_rate_schedule: linear
      n_step: 3
      huber: false
      target_every: 1
      tau: 0.01
      explore_steps: 20_000
      explore_end: 0.02
  a3c:
    update: lock
    copies: 4
    total_steps: 1_000_000
    algo:
      rollout_steps: 32
      gamma: 0.99
      gae_lambda: 0.95
      learning_rate: 1.5e-3
      value_coefficient: 0.5
      max_gradient_norm: 0.5
      entropy: 0.003
