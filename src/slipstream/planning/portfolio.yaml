# The candidates of a time budget, in order; `python -m benchmarks.learning.suite.portfolio` ranks them.
# The first option states the intent. An algorithm takes those further hyperparameters that it has.
default:
  any: {}
LQR:
  continuous:
    algorithm: lqr
evolution strategy:
  any:
    algorithm: cmaes
off-policy:
  discrete:
    algorithm: dqn
    explore: counts
    normalize_rewards: false
  continuous:
    algorithm: sac
    net.hidden:
    - 64
    - 64
    replay.updates_per_step: 0.25
shared seeds:
  any:
    algo.group_size: 4
  continuous:
    net.log_std: -1.2
    correlated_noise: 0.0
exploration bonus:
  any:
    explore: counts
    explore_bonus: 1.0
    explore_until: 1.0e+30
  discrete:
    algo.entropy: 0.02
LSTM:
  any:
    net.core: lstm
    algo.learning_rate: 0.001
  discrete:
    algo.entropy: 0.005
long horizon:
  any:
    algo.gamma: 0.999
    algo.gae_lambda: 0.99
    algo.trace_lambda: 0.99
short horizon:
  any:
    algo.gamma: 0.9
    algo.gae_lambda: 0.8
    algo.trace_lambda: 0.8
  discrete:
    algo.entropy: 0.01
MBPG:
  continuous:
    algorithm: mbpg
