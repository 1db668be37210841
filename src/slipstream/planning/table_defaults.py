"""Derives whether a run's network takes the observation as tables, and says so."""

from __future__ import annotations

from slipstream.config.contracts import Algorithm
from slipstream.config.facts import Facts, TableFacts
from slipstream.planning.derivation import Derived, Options, starts_from_weights


def uses_tables(options: Options) -> bool:
    """Tell whether options select the network for tables."""
    return options.get("net.torso") == "table" or bool(options.get("net.tables"))


def derive_tables(algorithm: Algorithm, facts: Facts, asked: Options, own_torso: bool) -> Derived:
    """Choose the network for tables where the examination has shown one, and else name the option."""
    tables = facts.tables
    if not tables.names or own_torso or asked.get("net.torso", "auto") not in ("auto", "table"):
        return {}, []
    if starts_from_weights(asked):  # trained weights come with their network
        return {}, []
    subject = ", ".join(f"{name} ({rows} rows)" for name, rows in zip(tables.names, tables.rows, strict=True))
    if not uses_tables(asked):
        if obstacle := _find_obstacle(algorithm, facts, asked):
            return {}, [f"{subject} is flattened, as {obstacle}"]
        if not tables.is_certain:
            advice = "if its rows are interchangeable, try net.torso table"
            return {}, [f"{subject} is flattened, as nothing has shown it to be a table; {advice}"]

    options: Options = {"net.torso": "table", "net.tables": tables.names}
    if algorithm.has_loss or asked.get("init"):  # a small policy alone has no such layers
        options["net.activation"] = "relu"
        options["net.hidden"] = (64,)
        if not tables.has_row_actions:  # one layer before the pooling cannot even tell whether a row is near a point
            options["net.row_hidden"] = (32, 32)
    options["net.padding"] = tables.padding
    padding = asked.get("net.padding", tables.padding)
    lines = [f"one network for all rows of {subject}; net.torso mlp flattens them instead"]
    if padding is not None:
        lines.append(f"a row whose features are all {padding:g} is padding (net.padding)")
    if tables.further_actions and "net.first_row_action" not in asked:
        options["net.first_row_action"] = tables.first_row_action
        lines.append(_describe_first_row_action(tables))
    return options, lines


def _find_obstacle(algorithm: Algorithm, facts: Facts, asked: Options) -> str:
    if algorithm.critics or algorithm.design_feedback:
        return f"{algorithm.name} has no network for tables"
    if facts.tables.has_row_actions and asked.get("net.core", "none") != "none":
        return "a recurrent core would not reach the actions of its rows"
    if asked.get("explore") == "ucb" or asked.get("net.relative_goals") or asked.get("observation_offset"):
        return "the given options need an MLP"
    return ""


def _describe_first_row_action(tables: TableFacts) -> str:
    if tables.is_order_tested:
        return f"action {tables.first_row_action} chooses the first row, by random play (net.first_row_action)"
    return (
        "the first actions are taken to be the rows', as random play did not tell; if the further actions come first, "
        f"give net.first_row_action {tables.further_actions}"
    )
