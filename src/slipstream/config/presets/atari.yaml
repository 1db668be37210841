# Atari (extra atari). See classic.yaml for the form; `*` stands for any name.
ALE/*-v5 *NoFrameskip-v4:
  instead:  # no preset has this name, so the configuration is derived
    obs_type=ram: atari-ram
  algorithm: ppo
  copies: 16
  total_steps: 10_000_000
  precision: auto
  net:
    core_size: 256
  when:
    algo.optimizer=muon:  # without LayerNorm, its large steps leave units inactive
      net:
        torso: biasfree
  ppo:  # found by runs on Pong alone
    update: lock
    copies: 8
    normalize_rewards: true
    net:
      torso: nips
      core_size: 256
    algo:
      rollout_steps: 128
      epochs: 3
      minibatches: 16  # of 64 steps each; see normalize_over
      normalize_over: rollout
      gamma: 0.99
      gae_lambda: 0.9
      learning_rate: 1.0e-3
      desired_kl: 0.03  # lowers the learning rate once the policy is sensitive to it
      clip_range: 0.2
      value_coefficient: 2.0
      entropy: 0.003  # with 0.01 play stays too random
      entropy_schedule: linear
    when:
      algo.optimizer=muon:
        net:
          torso: biasfree
        algo:
          rollout_steps: 64
          minibatches: 2  # of 256 steps each, which repay the cost of Muon
          gae_lambda: 0.92
          decoupled: true  # the first gradient of a rollout is then as fresh as the others
      device!=cpu:
        copies: 64
        algo:
          rollout_steps: 32
          minibatches: 8
  appo:
    workers: 1  # three passes over each step take its learner longer than an actor takes for the next
    copies: 8
    net:
      torso: nips
      core_size: 256
    split:
      max_lag: 1000
    algo:
      rollout_steps: 128
      epochs: 3
      minibatches: 32
      normalize_over: rollout
      gamma: 0.99
      gae_lambda: 0.95
      learning_rate: 2.5e-4
      clip_range: 0.1
      entropy: 0.003
      entropy_schedule: linear
  impala:  # found on Pong, where it learns much more slowly without an LSTM
    copies: 4
    total_steps: 3_000_000
    normalize_rewards: true
    net:
      torso: nips
      core: lstm
      core_size: 256
    algo:
      rollout_steps: 16
      gamma: 0.99
      trace_lambda: 0.95
      learning_rate: 4.0e-4
      learning_rate_schedule: linear
      entropy: 0.002
      entropy_schedule: linear
  a3c:  # found on Pong
    copies: 4
    total_steps: 2_500_000
    net:
      torso: biasfree
      core_size: 256
    algo:
      fresh_gradients: true
      replays: 2  # with 4, too few gradients are of fresh steps
      rollout_steps: 64
      gamma: 0.99
      gae_lambda: 0.92
      optimizer: muon
      learning_rate: 7.0e-4
      learning_rate_schedule: linear
      epsilon: 1.0e-6
      value_coefficient: 0.4
      max_gradient_norm: 5.0
      entropy: 0.003  # as PPO's, which also uses a step three times; with less, play stops improving early
      entropy_schedule: linear
    when:
      algo.replays=0 update=sync:  # the short rollouts of A2C learn worse with replay
        algo:
          replays: 0
          learning_rate: 1.0e-3
          entropy: 0.001
      update=sync:  # two workers' rollouts together make an update of the same size
        copies: 8
        algo:
          fresh_gradients: false
          rollout_steps: 16
      net.torso algo.optimizer:
        copies: 4
        normalize_rewards: true
        algo:
          optimizer: adam
          fresh_gradients: false
          replays: 0
          rollout_steps: 16
          gae_lambda: 0.95
          learning_rate: 4.0e-4
          epsilon: 1.0e-5
          value_coefficient: 0.5
          max_gradient_norm: 0.5
          entropy: 0.002
  dqn:  # found on Pong
    workers: 1
    copies: 8
    total_steps: 1_000_000
    net:
      torso: nips
    replay:
      capacity: 200_000
      batch: 32
      start: 10_000
      samples_per_insert: 8.0  # with 4 it takes as many updates and twice the steps
      learners: 0
    algo:
      n_step: 3
      dueling: true
      learning_rate: 2.0e-4
      target_every: 1000
      explore_steps: 100_000
      explore_end: 0.02
