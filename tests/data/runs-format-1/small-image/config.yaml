env: stored_envs:SmallImage-v0
env_kwargs: {}
algorithm: a3c
update: lock
compress: none
workers: 1
copies: 2
backend: process
self_play: mirror
policies: shared
agent_id: false
seed: 1
total_steps: 400
target_return: null
target_window: 100
normalize_observations: false
normalize_rewards: false
reward_scale: 1.0
record: true
trace: false
check_reads: false
precision: float32
compile: false
device: cpu
net:
  torso: auto
  centre: true
  hidden:
  - 8
  activation: tanh
  core: none
  core_size: 64
  window: 16
  heads: 4
  critic: auto
  log_std: 0.0
algo:
  rollout_steps: 16
  gamma: 0.99
  gae_lambda: 1.0
  optimizer: adam
  learning_rate: 0.0007
  learning_rate_schedule: linear
  epsilon: 1.0e-05
  rmsprop_decay: 0.99
  entropy: 0.01
  entropy_schedule: constant
  schedule_steps: 0
  value_coefficient: 0.5
  max_gradient_norm: 0.5
  normalize_advantages: false
rule:
  quorum: 1
  max_staleness: null
  stale: accept
  pipeline: 0
  staleness_scaling: false
  delay_compensation: none
  delay_lambda: 0.04
  delay_momentum: 0.95
split:
  queue: 1
  batch: 1
  max_lag: 64
  threads: 1
  double_buffer: false
  inference: local
  inference_batch: 0
  inference_wait: 0.001
replay:
  kind: prioritized
  capacity: 100000
  place: ''
  batch: 64
  sequence: 16
  burn_in: 4
  start: 1000
  samples_per_insert: 8.0
  alpha: 0.6
  beta: 0.4
  learners: 1
  save_mib: 1024
pool:
  every: 0
  share: 0.5
  weighting: hard
  anchors:
  - random
  epsilon: 0.05
limits:
  max_restarts: 5
  max_env_failures: 20
  max_nonfinite: 20
  hang_seconds: 120.0
  lock_seconds: 5.0
  max_seconds: 0.0
  stop_seconds: 6.0
watch:
  every: 1.0
  tensorboard: false
  wandb: ''
  mlflow: ''
  histograms_every: 30.0
  checkpoint_every: 60.0
  keep_checkpoints: 1
  max_staleness: 0.0
