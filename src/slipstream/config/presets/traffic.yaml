# Traffic simulated by SUMO: one simulation in each process. See classic.yaml for the form; steps are those of agents.
sumo:grid *.net.xml *.net.xml.gz *.sumocfg *.sumo.cfg:
  instead:  # the preset follows the kind of agents
    agents=signals: sumo:signals
    agents=leaders: sumo:crossings
  algorithm: appo  # the simulation continues while another core learns
  copies: 1
  total_steps: 10_000_000
  normalize_rewards: true
  net:
    log_std: -1.0  # vehicles that brake at random stand in everybody's way
  algo: &grid
    rollout_steps: 16  # of more than a thousand vehicles
    epochs: 1
    minibatches: 16
    gamma: 0.98
    learning_rate: 1.0e-3
    learning_rate_schedule: constant
    entropy: 0.0
  ppo:
    algo: *grid
  dqn:
    replay:
      capacity: 1_000_000
      start: 50_000
sumo:ramp:
  algorithm: ppo
  copies: 1
  total_steps: 1_000_000
  normalize_rewards: true
  net:
    log_std: -1.0
  algo:
    rollout_steps: 128
    epochs: 5
    minibatches: 8
    gamma: 0.99
    learning_rate: 5.0e-4
    entropy: 0.0
sumo:ring:
  algorithm: ppo
  copies: 1
  total_steps: 20_000
  normalize_observations: true
  normalize_rewards: true
  net:
    log_std: -2.5  # the more noise, the further the mean action lies beyond an even flow
  algo:
    rollout_steps: 120  # a whole episode: what a vehicle does shows in the others' speed minutes later
    epochs: 5
    minibatches: 2
    gamma: 0.99
    gae_lambda: 0.97
    learning_rate: 1.0e-3
    entropy: 0.0
sumo:figure-eight:
  algorithm: ppo
  copies: 1
  total_steps: 150_000
  normalize_observations: true
  normalize_rewards: true
  net:
    log_std: -1.5
  algo:
    rollout_steps: 600
    epochs: 10
    minibatches: 4
    gamma: 0.98
    gae_lambda: 0.95
    learning_rate: 1.0e-3
    entropy: 0.0
sumo:crossings:
  instead:
    agents=vehicles: sumo:grid
  algorithm: ppo
  update: sync
  copies: 1
  total_steps: 1_500_000
  normalize_rewards: true
  net:
    activation: relu
  algo:
    rollout_steps: 32
    epochs: 4
    minibatches: 16
    gamma: 0.95
    gae_lambda: 0.8
    learning_rate: 1.0e-3
    entropy: 0.01
    entropy_schedule: linear
sumo:signals:
  instead:
    agents=vehicles: sumo:grid
  algorithm: ppo
  update: sync
  copies: 1
  total_steps: 100_000
  normalize_rewards: true
  net:
    hidden: [128, 128]
    activation: relu
  algo: &lights
    rollout_steps: 120
    epochs: 6
    minibatches: 4
    gamma: 0.95
    gae_lambda: 0.8
    learning_rate: 1.0e-3
    entropy: 0.01
    entropy_schedule: linear
sumo:junction:
  algorithm: dqn
  copies: 1
  total_steps: 150_000
  normalize_rewards: true
  dqn:  # a light alone makes few decisions a second: each is learned from 64 times
    workers: 1
    total_steps: 15_000
    replay:
      kind: uniform
      batch: 64
      updates_per_step: 1.0
      start: 200
    algo:
      n_step: 3
      gamma: 0.95
      learning_rate: 1.0e-3
      learning_rate_schedule: linear
      explore_steps: 2_000
      explore_end: 0.01
  ppo:
    algo: *lights
