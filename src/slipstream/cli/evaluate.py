"""`slipstream eval`."""

from __future__ import annotations

import sys
from dataclasses import dataclass, field

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.config.argument_types import Mapping, RunPath, parse_scenarios
from slipstream.evaluation.evaluate import evaluate
from slipstream.evaluation.protocol.scenarios import MAX_EPISODE_STEPS
from slipstream.evaluation.result import keep_evaluation
from slipstream.evaluation.result_text import format_evaluation
from slipstream.watch.wrapping import print_wrapped


@dataclass(frozen=True)
class Eval:
    """Evaluate a run's latest policy, or your own controller, in fresh environments."""

    run: RunPath
    """A run directory, a checkpoint in it, a policy file, or a controller as `file.py:NAME`, which needs --env."""
    episodes: int | None = None
    """Number of episodes; default: 100, or 5 for traffic."""
    sample: bool = False
    """Sample actions instead of taking the deterministic action."""
    deterministic: bool = False
    """Take the deterministic action, also where the policy samples by default."""
    copies: int | None = None
    """The most parallel environments; default: 16, but no more simulators than training had."""
    seed: int | None = None
    """Seed of the episodes; default: the one that the run was given."""
    max_episode_steps: int = MAX_EPISODE_STEPS
    """Truncate an episode after this many steps; by default where the run's verdict did."""
    env: str | None = None
    """Replaces the run's environment: an id, `file.py:Name` or `module:Name`."""
    network: str | None = None
    """The run's network as FILE.py:NAME, where it was given in Python and cannot be imported."""
    forward: str | None = None
    """Likewise, the function that calls that network."""
    env_kwargs: Mapping = field(default_factory=dict)
    """Environment arguments that override the run's."""
    training_data: bool = False
    """Play the data of training, where the run has test data (--evaluate-env-kwargs)."""
    scenarios: str | None = None
    """A YAML or CSV file of scenarios, each of which is played once; or the run's list train, validation or test."""
    metrics: Mapping = field(default_factory=dict)
    """Figures of an episode beside the run's own, such as '{cost: sum, power: max}'."""
    constraints: Mapping = field(default_factory=dict)
    """Limits on the means of metrics, such as '{cost: 10}'."""
    save: str | None = None
    """Save every step to this .csv or .npz file; `--init` and `--replay.demonstrations` read both."""
    baselines: bool = False
    """Also play the same episodes at random and with constant actions; in traffic, with SUMO's controllers."""
    against: str | None = None
    """A controller, run or policy file that plays the same episodes, for a paired comparison. In a game it is the
    opponent of a match, and may also be random, greedy, mcts:K or perfect."""
    base: str | None = None
    """The controller of a policy that was trained with --base, as `file.py:NAME`; a run finds it by itself."""
    json: bool = False
    """Print one JSON object."""


def run_command(arguments: list[str]) -> int:
    """Evaluate, print, and leave the result for the run's report."""
    asked = parse_options(Eval, arguments, "slipstream eval")
    evaluation = evaluate(
        asked.run,
        asked.episodes,
        deterministic=False if asked.sample else asked.deterministic or None,
        copies=asked.copies,
        seed=asked.seed,
        max_episode_steps=asked.max_episode_steps,
        env=asked.env,
        network=asked.network,
        forward=asked.forward,
        save=asked.save,
        env_kwargs=asked.env_kwargs,
        baselines=asked.baselines,
        against=asked.against,
        base=asked.base,
        training_data=asked.training_data,
        scenarios=asked.scenarios and parse_scenarios(asked.scenarios),
        metrics=asked.metrics,
        constraints=asked.constraints,
    )
    if not (asked.env_kwargs or asked.training_data or asked.scenarios):  # the report shows it as the run's own
        keep_evaluation(asked.run, evaluation)
    if asked.json:
        put(evaluation.to_dict())
    else:
        print_wrapped(format_evaluation(evaluation, bool(asked.scenarios or evaluation.split)), sys.stdout)
    return 0
