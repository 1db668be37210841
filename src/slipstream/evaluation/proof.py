"""Keeps the policy that has beaten the controller of `base` with its verdict, until another fair test replaces it.

It is a file of its own, as training replaces the checkpoints, and a race the whole folder of them.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from slipstream.config.argument_values import are_same
from slipstream.config.values import KWARGS, Json
from slipstream.errors import ConfigError
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.verdict import Verdict
from slipstream.store import checkpoint
from slipstream.store.checkpoint import SavedPolicy
from slipstream.system.files import replace_path
from slipstream.watch.reader import read_json

NOT_KEPT = ("files", "verdict")  # of a checkpoint's state


def settle_proof(finished: FinishedRun, verdict: Verdict) -> Verdict:
    """Keep the winner of a test, and return the verdict of the policy that the run then delivers.

    A proof that has not won again stays if the test was smaller than its own and has not found it worse.
    """
    proof = finished.proof
    if verdict.proven_steps and proof is not None:
        verdict = replace(verdict, form=proof.state["verdict"]["form"], is_unchanged=False, training_mean=None)
    if verdict.beats_base:
        winner = finished.final_policy
        if verdict.proven_steps and proof is not None:  # `eval` is to play the data of its latest test
            data = {name: finished.state["config"].get(name, {}) for name in ("env", "seed", *KWARGS)}
            winner = replace(proof, state=proof.state | {"config": proof.state["config"] | data})
        with suppress(OSError):  # without any proof, the verdict of the newest checkpoint decides
            keep_proof(finished.directory, winner, verdict.to_dict())
        return verdict
    if proof is None:
        return verdict
    proven = Verdict.from_dict(proof.state["verdict"])
    if _has_replaced(verdict, proven, finished):
        withdraw_proof(proof)
        return replace(verdict, proven_steps=proof.state["steps"])
    if finished.earlier_proof is None:
        return replace(proven, proven_steps=0, is_incomplete=False)
    newer = verdict.deterministic_mean
    return replace(proven, proven_steps=proof.state["steps"], deterministic_mean=newer, is_incomplete=newer is None)


def _has_replaced(verdict: Verdict, proven: Verdict, finished: FinishedRun) -> bool:
    """Tell whether the proven policy has played a fair test that outweighs its own."""
    comparison = next((other for other in verdict.comparisons if other.name == verdict.base), None)
    has_played = bool(verdict.proven_steps) or finished.earlier_proof is None
    if comparison is None or not (verdict.fresh and has_played):
        return False
    if comparison.outcome == "worse" and verdict.base not in proven.infeasible_players:
        return True
    if any(result.feasible is False for result in verdict.metrics.values()):
        return True
    assert finished.proof is not None
    before = finished.proof.state["config"]
    has_other_data = not all(are_same(before.get(name, {}), finished.state["config"].get(name, {})) for name in KWARGS)
    return not verdict.is_incomplete and (has_other_data or verdict.played >= proven.played)


def keep_proof(directory: Path, policy: SavedPolicy, verdict: Json) -> None:
    """Make this the run's policy; raises OSError."""
    path = directory / checkpoint.PROOF
    path.parent.mkdir(exist_ok=True)
    state = {name: value for name, value in policy.state.items() if name not in NOT_KEPT}
    arrays = {name: policy.arrays[name] for name in ("weights", "moments")}
    SavedPolicy(path, state | {"verdict": verdict}, arrays).write(path)


def withdraw_proof(proof: SavedPolicy) -> None:
    """Deliver the controller again. The policy stays beside its former place; raises OSError."""
    replace_path(proof.path, proof.path.with_stem(f"{proof.path.stem}-{proof.state['steps']}"))


def secure_proof(directory: Path) -> None:
    """Before a run is trained further, keep a policy whose proof is only in the verdict of its newest checkpoint."""
    if (directory / checkpoint.PROOF).exists() or not read_json(directory / checkpoint.VERDICT_FILE).get("beats_base"):
        return
    with suppress(ConfigError):  # the resumption reports it
        loaded = checkpoint.load_newest(directory)
        verdict = checkpoint.read_verdict(loaded)
        if verdict.get("beats_base"):
            keep_proof(directory, SavedPolicy(loaded.path, loaded.state, loaded.arrays), verdict)
