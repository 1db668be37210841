"""Every derived option comes from a named decision that declares it, and copies of released algorithms get theirs."""

from __future__ import annotations

import subprocess
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

import pytest

from benchmarks.structure.plans import ALGORITHMS, draw_inputs
from slipstream.errors import ConfigError
from slipstream.planning.catalogue import list_decisions, list_procedures
from slipstream.planning.decisions.board_games import BOARD_GAME_DECISIONS
from slipstream.planning.defaults import derive
from slipstream.planning.plan import OptionSource
from slipstream.planning.resolver import resolve

ROOT = Path(__file__).parents[2]


def test_names_are_unique_and_benchmarks_exist() -> None:
    records = [*list_decisions(), *list_procedures()]
    assert len({record.name for record in records}) == len(records)
    for record in records:
        assert not record.benchmark or find_spec(f"benchmarks.{record.benchmark}"), record.name


@pytest.mark.heavy
def test_each_derived_option_names_a_decision_that_declares_it() -> None:
    declared = {each.name: list(each.sets) for each in list_decisions()}
    declared |= {each.name: each.sets.split() for each in list_procedures()}
    taken = set()
    for seed in range(200):
        with suppress(ConfigError):
            for option, origin in resolve(*draw_inputs(seed)).origins.items():
                if origin.source is OptionSource.DERIVED:
                    assert option in declared[origin.decision], seed
                    taken.add(origin.decision)
    assert len(taken) > 60


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=3)
@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_a_copy_of_an_earlier_algorithm_derives_what_the_decisions_do(algorithm: str, tmp_path: Path) -> None:
    """The copy has its rules as code, so it is an oracle for the defaults that have not changed since."""
    shown = subprocess.run(
        ["git", "show", f"9f22c60e:src/slipstream/algos/{algorithm}.py"], cwd=ROOT, capture_output=True
    )
    if shown.returncode:
        pytest.skip("this checkout has no history")
    (tmp_path / "mine.py").write_bytes(shown.stdout)
    changed = {decision.name for decision in BOARD_GAME_DECISIONS}
    for seed in range(300):
        request, access, facts, _ = draw_inputs(seed)
        asked = request.fixed | {"algorithm": algorithm}
        copied, own = (derive(name, facts, asked, access.own_torso) for name in (str(tmp_path / "mine.py"), algorithm))
        newer = {option: own.options[option] for option, origin in own.origins.items() if origin.decision in changed}
        assert copied.options | newer | asked == own.options | asked, seed
        notes = [note for note in own.notes if "random_opening" not in note]
        assert [note.replace(str(tmp_path / "mine.py"), algorithm) for note in copied.notes] == notes, seed
