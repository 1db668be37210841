# Two-player board games, by self-play (`openspiel:NAME`, `pettingzoo:classic/NAME`). See classic.yaml for the form.
openspiel:tic_tac_toe pettingzoo:classic/tictactoe_v3:
  algorithm: dqn
  teams: per-agent
  workers: 1
  copies: 32
  total_steps: 400_000
  net:
    hidden: [128, 128]
    activation: relu
  replay:
    kind: uniform
    capacity: 100_000
    batch: 256
    start: 5_000
    samples_per_insert: 16.0
  algo:
    rollout_steps: 8
    gamma: 1.0
    learning_rate: 1.0e-3
    learning_rate_schedule: linear
    target_every: 200
    explore_start: 1.0
    explore_end: 0.2
    explore_steps: 100_000
  # with less entropy both sides settle on one game; advantages are not normalized, so that it weighs the more, the
  # less there is to win
  ppo:
    copies: 128
    total_steps: 2_000_000
    algo:
      rollout_steps: 16
      epochs: 3
      minibatches: 4
      gamma: 1.0
      gae_lambda: 0.8
      learning_rate: 1.0e-3
      normalize_advantages: false
      entropy: 0.2
      entropy_schedule: linear
  a3c:
    workers: 0
    copies: 64
    total_steps: 4_000_000
    algo:
      rollout_steps: 8
      gamma: 1.0
      gae_lambda: 0.8
      learning_rate: 1.0e-3
      entropy: 0.2
      entropy_schedule: linear
openspiel:connect_four pettingzoo:classic/connect_four_v3:
  derived: true
  algorithm: ppo
  teams: per-agent
  copies: 64
  total_steps: 10_000_000
  net:
    torso: mlp  # auto would take the board for a small image
    hidden: [256, 256]
    activation: relu
  appo: {total_steps: 4_000_000}
  impala: {total_steps: 4_000_000}
  nstep_q: {total_steps: 4_000_000}
  a3c:
    total_steps: 4_000_000
    algo:
      rollout_steps: 16
      gamma: 1.0
      gae_lambda: 0.9
      learning_rate: 1.0e-3
      entropy: 0.1
      entropy_schedule: linear
