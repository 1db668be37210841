# Goal-conditioned robot arms (extras robotics and panda). See classic.yaml for the form.

# Settings of rl-baselines3-zoo.
FetchReach-v* PandaReach-v*:
  algorithm: tqc
  workers: 1
  total_steps: 20_000
  normalize_observations: true
  tqc: &reach
    net: {hidden: [64, 64]}
    algo: {gamma: 0.95, learning_rate: 1.0e-3}
  sac: *reach
  td3: *reach
  a3c: &rollouts
    workers: 0
    copies: 2
    total_steps: 150_000
    net: {hidden: [64, 64], activation: relu, log_std: -1.0}
    algo: {rollout_steps: 50, gamma: 0.95, learning_rate: 1.0e-3, entropy: 0.0, hindsight: 4}
  impala: *rollouts

# As the other arms, below, but its block tumbles and takes finer networks. Of ReLUs half of the critic's last layer would
# end up hardly ever on. A push takes ten of an episode's 50 steps, so shorter episodes hold more pushes.
FetchPush-v*:
  algorithm: td3
  workers: 1
  total_steps: 1_000_000
  time_limit: 25
  normalize_observations: true
  normalize_epsilon: 0.01
  net: {hidden: [256, 256], activation: relu}
  td3:
    copies: 4
    net: {hidden: [128, 128, 128], activation: silu, relative_goals: true}
    replay: {updates_per_step: 0.4, moved: true, filtered: true, learners: 1}
    algo:
      critics: 1
      gamma: 0.95
      tau: 0.05
      learning_rate: 1.5e-3
      learning_rate_schedule: linear
      schedule_steps: 1_000_000
      noise: 0.2
      target_noise: 0.1
      action_cost: 0.01
      weight_decay: 0.03
      random_share: 0.2
      lowest_reward: -1.0
      highest_reward: 0.0
  sac: &arm
    algo: {gamma: 0.95, tau: 0.05, learning_rate: 1.0e-3, lowest_reward: -1.0, highest_reward: 0.0}
  tqc: *arm

# A deterministic policy with one critic, a third of the actions random, and Q-targets clipped to the returns of
# rewards in [-1, 0] (Andrychowicz et al. 2017): it learns to push in a few hundred thousand steps, on two cores.
Fetch* Panda*:
  algorithm: td3
  workers: 1
  total_steps: 1_000_000
  normalize_observations: true
  normalize_epsilon: 0.01
  net: {hidden: [256, 256], activation: relu}
  td3:
    replay: {updates_per_step: 0.4, moved: true, learners: 1}
    algo:
      critics: 1
      gamma: 0.95
      tau: 0.05
      learning_rate: 1.0e-3
      learning_rate_schedule: linear
      schedule_steps: 1_000_000  # of shorter runs, too: one that fell to 0 within 300,000 had 76 % for 99 %
      noise: 0.2
      random_share: 0.3
      lowest_reward: -1.0
      highest_reward: 0.0
  sac: *arm
  tqc: *arm

# Hierarchical: gamma is the discount of a high-level step. An episode ends at the goal. The learning rate falls to 0,
# else many a policy gets stuck at a wall once it acts without noise.
PointMaze*:
  algorithm: td3
  total_steps: 800_000
  env_kwargs: {continuing_task: false}
  td3: &maze
    copies: 8
    hierarchy: {every: 10, reach: 1.2}
    net: &small {hidden: [128, 128]}
    replay: &seldom {updates_per_step: 0.1, start: 5_000, learners: 1}
    algo: {gamma: 0.96, learning_rate: 1.0e-3, learning_rate_schedule: linear, random_share: 0.1}
  sac: *maze
  tqc: *maze

AntMaze*Dense*:
  algorithm: td3
  total_steps: 1_000_000
  td3: &dense
    copies: 8
    reward_scale: 0.1  # the goal is rewarded at every step
    net: *small
    replay: *seldom
    algo: {gamma: 0.97, learning_rate: 1.0e-3, random_share: 0.3}
  sac: *dense
  tqc: *dense

# Hierarchical. An ant that lies on its back stays there, so that ends the episode; strong actions throw it there.
AntMaze*-v3 AntMaze*-v4:
  algorithm: td3
  total_steps: 800_000
  env_kwargs: {continuing_task: false, terminate_when_unhealthy: true, healthy_z_range: [0.3, 1.0]}
  td3: &ant
    copies: 8
    normalize_observations: true
    reward_scale: 30.0
    hierarchy: &ways {every: 50, reach: 4.0}
    net: *small
    replay: &later {start: 5_000}
    algo: {gamma: 0.98, learning_rate: 3.0e-4, learning_rate_schedule: linear, action_cost: 1.0}
  sac: &chance
    copies: 8
    normalize_observations: true
    reward_scale: 30.0
    hierarchy: *ways
    net: *small
    replay: *later
    algo: {gamma: 0.98, learning_rate: 3.0e-4}
  tqc: *chance

AntMaze*:
  algorithm: td3
  total_steps: 800_000
  env_kwargs:
    continuing_task: false
    terminate_when_unhealthy: true
    healthy_z_range: [0.3, 1.0]
    include_cfrc_ext_in_observation: false  # 78 numbers that are nearly always zero
  td3: *ant
  sac: *chance
  tqc: *chance
