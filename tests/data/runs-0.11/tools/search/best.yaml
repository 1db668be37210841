# Found by `slipstream search CartPole-v1`: mean return 28.5, on fresh seeds 25.0.
format: 5
env: CartPole-v1
algorithm: a3c
workers: 2
copies: 2
exclusive: false
total_steps: 400
target_return: 475.0
reward_scale: 0.2
net:
  hidden:
  - 8
algo:
  rollout_steps: 16
  gamma: 0.99
  gae_lambda: 1.0
  learning_rate: 0.003
  entropy: 1.0e-05
  schedule_steps: 400000
  value_coefficient: 3.0
  max_gradient_norm: 1.0
watch:
  tensorboard: false
