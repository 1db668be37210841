# The candidates of a time budget, in order. `python -m benchmarks.learning.suite.portfolio` ranks them.
# The first option states the intent. An algorithm takes those further hyperparameters that it has.
# The first candidate of each kind of learner stands for its family, and the later ones are its variants.
# A candidate with `least_steps` starts only where it would get so many as the winner.
MBPG:
  continuous:
    algorithm: mbpg
LQR:
  continuous:
    algorithm: lqr
default:
  any: {}
off-policy:
  discrete:
    algorithm: dqn
    explore: counts
    normalize_rewards: false
  continuous:
    algorithm: sac
    algo.n_step: 3
    replay.updates_per_step: 0.5
evolution strategy:
  any:
    algorithm: cmaes
shared seeds:
  least_steps: 100000
  any:
    algo.group_size: 4
  continuous:
    net.log_std: -1.2
    correlated_noise: 0.0
exploration bonus:
  least_steps: 100000
  any:
    explore: counts
    explore_bonus: 1.0
    explore_until: 1.0e+30
  discrete:
    algo.entropy: 0.02
LSTM:
  least_steps: 100000
  any:
    net.core: lstm
    algo.learning_rate: 0.001
  discrete:
    algo.entropy: 0.005
long horizon:
  least_steps: 100000
  any:
    algo.gamma: 0.999
    algo.gae_lambda: 0.99
    algo.trace_lambda: 0.99
no horizon:
  discrete:
    algorithm: dqn
    algo.gamma: 0.0
    algo.n_step: 1
    replay.samples_per_insert: 64.0
short horizon:
  any:
    algo.gamma: 0.9
    algo.gae_lambda: 0.8
    algo.trace_lambda: 0.8
  discrete:
    algo.entropy: 0.01
