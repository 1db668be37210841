# The candidates that follow the default where steps are not negligible, before the others of portfolio.yaml.
# They show their worth in a few thousand steps.
MBPG:
  continuous:
    algorithm: mbpg
LQR:
  continuous:
    algorithm: lqr
no horizon:
  discrete:
    algorithm: dqn
    algo.gamma: 0.0
    algo.n_step: 1
    replay.samples_per_insert: 64.0
off-policy:
  discrete:
    algorithm: dqn
    replay.samples_per_insert: 64.0
  continuous:
    algorithm: sac
    algo.n_step: 3
    replay.updates_per_step: 0.5
short horizon:
  any:
    algo.gamma: 0.9
    algo.gae_lambda: 0.8
    algo.trace_lambda: 0.8
  discrete:
    algo.entropy: 0.01
