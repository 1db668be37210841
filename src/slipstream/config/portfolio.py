"""The candidates that a time budget tries, from portfolio.yaml."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from slipstream.config.completion import complete_run
from slipstream.config.files import run_from_dict
from slipstream.config.plan import Plan
from slipstream.config.resolver import resolve_again
from slipstream.config.run import Run
from slipstream.config.values import Json, nest_options
from slipstream.config.yaml_files import read_yaml
from slipstream.errors import ConfigError

SECTIONS = {"categorical": "discrete", "multi": "discrete", "mixed": "any"}  # by the kind of the policy's head


def load_portfolio() -> Json:
    """Load the sections of options of each candidate."""
    return dict(read_yaml(Path(__file__).with_suffix(".yaml")))


def _add_other_network(portfolio: Json, plan: Plan) -> Json:
    """Try a possible table as one, directly after the default; and last, try a recognized table as a flat vector."""
    if plan.facts is None or not plan.facts.tables.names:
        return portfolio
    if plan.run.net.has_tables:
        return portfolio | {"flat observation": {"any": {"net.torso": "mlp"}}}
    first, *others = portfolio.items()
    return dict([first, ("tables", {"any": {"net.torso": "table"}}), *others])


def list_candidates(plan: Plan, actions: str) -> dict[str, Json]:
    """Return the options of each candidate that suits the plan and differs from those before it, in their order.

    The user's options stay as they are. A candidate's first option defines it, so stating that one rules it out.

    Raises:
        ConfigError: a candidate has an unknown option, or a value of the wrong type.
    """
    fixed, candidates, runs = plan.request.inherited | plan.request.stated, {}, list[Run]()
    portfolio = _add_other_network(load_portfolio(), plan)
    for name, sections in portfolio.items():
        options = sections.get("any", {}) | sections.get(SECTIONS.get(actions, "continuous"), {})
        if next(iter(options), None) in fixed or (options.get("algorithm") == "dqn" and actions != "categorical"):
            continue
        run_from_dict({"algorithm": "ppo"} | nest_options(options))  # a misspelt option must not pass for a conflict
        options = {option: value for option, value in options.items() if option not in fixed}
        with suppress(ConfigError):
            run = complete_run(resolve_again(plan, options).run)
            loses_tables = plan.run.net.has_tables and not run.net.has_tables and "net.torso" not in options
            if run not in runs and not loses_tables:
                runs.append(run)
                candidates[name] = options
    return candidates
