# Multi-agent environments (`pettingzoo:FAMILY/NAME`). See classic.yaml for the form; steps count all agents.
pettingzoo:mpe/simple_spread_v4:
  algorithm: ppo
  teams: one
  update: sync
  copies: 64
  total_steps: 15_000_000
  normalize_rewards: true
  net:
    hidden: [128, 128]  # with 64 units the return is about 3 lower after 6 M steps
    critic: central
    activation: relu
  algo:
    rollout_steps: 26  # an episode and its reset
    epochs: 5
    minibatches: 8
    learning_rate: 1.0e-3
    gamma: 0.95
    gae_lambda: 0.95
    entropy: 0.01
    entropy_schedule: linear
    max_gradient_norm: 1.0
smax/*:  # `jaxmarl:smax/MAP`: recurrent MAPPO
  algorithm: ppo
  update: sync
  copies: 64
  total_steps: 10_000_000
  normalize_observations: true
  normalize_rewards: true
  agent_id: true
  net:
    hidden: [128]
    core: lstm
    core_size: 64
    critic: central
    activation: relu
  algo:
    rollout_steps: 32
    epochs: 2
    minibatches: 4
    learning_rate: 2.0e-3
    gamma: 0.99
    gae_lambda: 0.95
    entropy: 0.005
    entropy_schedule: linear
  dqn: &by_values
    update: lock
    copies: 16
    net:
      critic: auto
  nstep_q: *by_values
