"""The only reader and writer of the files that say which policy a run delivers.

A proof is a file of its own, as training replaces the checkpoints, and a race the whole folder of them.
"""

from __future__ import annotations

import itertools
import json
from contextlib import suppress
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path

from slipstream.config.files import write_file
from slipstream.config.values import Json
from slipstream.errors import ConfigError, explain_read_errors, quote_shell_word
from slipstream.migrations import FORMAT, lift_values
from slipstream.store import checkpoint
from slipstream.store.checkpoint import Loaded, SavedPolicy
from slipstream.store.run_lock import hold_directory
from slipstream.system.files import replace_path
from slipstream.verdict.decision import Decision, Delivery, Proof
from slipstream.verdict.result import Verdict
from slipstream.verdict.stored_form import decode, encode
from slipstream.verdict.summary import Case

VERDICT_FILE = "verdict.json"
RECORD_FILE = "test-record.json"  # the inputs of that verdict, and its decision
CHOICE_FILE = "choice.json"
LATER_WEIGHTS = "later"  # in a `Choice` that a resumed run has inherited
PROOF_FOLDER = "proof"
PROOF = f"{PROOF_FOLDER}/policy.safetensors"  # the policy that has beaten the controller of `base`, with its verdict
FILES = VERDICT_FILE, RECORD_FILE, CHOICE_FILE, PROOF_FOLDER
NOT_KEPT = ("files", "verdict", "proof")  # of a checkpoint's state
TUNED_VALUES = "tuned_values"  # in the state of a policy that is the tuned controller, whose weights have no part in it
UNREADABLE = OSError, ValueError, LookupError, TypeError


@dataclass(frozen=True)
class Choice:
    """What a race's validation has chosen for some weights, until they have a verdict. `seed` is the user's."""

    weights: str
    delivery: Delivery
    seed: int


def identify_weights(policy: Loaded | SavedPolicy) -> str:
    """Return the checksum of the weights alone, as a loaded policy has only some of the running statistics."""
    if TUNED_VALUES in policy.state:
        return identify_policy(policy)
    return blake2b(policy.arrays["weights"].tobytes(), digest_size=8).hexdigest()


def identify_policy(policy: Loaded | SavedPolicy) -> str:
    """Return the checksum by which evidence is bound to a policy. It covers the normalization too."""
    if TUNED_VALUES in policy.state:
        return blake2b(repr(policy.state[TUNED_VALUES]).encode(), digest_size=8).hexdigest()
    return blake2b(policy.arrays["weights"].tobytes() + policy.arrays["moments"].tobytes(), digest_size=8).hexdigest()


def read_stored_policy(path: Path) -> Loaded | SavedPolicy:
    """Read the delivered policy of a run, or that of a checkpoint or a kept file.

    Raises:
        ConfigError: nothing there to load, or it is damaged.
    """
    if checkpoint.is_policy(path):
        return checkpoint.read_policy(path)
    if (path / "state.json").exists():
        return Loaded(path)
    proof = read_proof(path)
    if proof is not None and not _is_suspended(proof):
        return proof
    loaded = checkpoint.load_newest(path)
    delivery = read_delivery(loaded) or Delivery()
    if delivery.policy == checkpoint.CLONE:
        return checkpoint.read_policy(path / "checkpoints" / checkpoint.CLONE)
    if delivery.policy == checkpoint.PEAK:
        peak = checkpoint.read_policy(path / "checkpoints" / checkpoint.PEAK)
        peak.state |= {name: loaded.state[name] for name in ("config", "parts")}  # with which it was tested
        return peak
    if loaded.state["config"].get("base"):
        verdict = read_verdict(loaded)
        is_proven = proof is None and verdict is not None and verdict.beats_base and verdict.delivery == "final"
        loaded.state["follows_base"] = not is_proven
    return loaded


def read_delivery(policy: Loaded | SavedPolicy) -> Delivery | None:
    """Return what a verdict, or else a validation, has chosen for these weights."""
    choice = read_choice(checkpoint.find_run_directory(policy.path))
    chosen = choice.delivery if choice is not None and choice.weights == identify_weights(policy) else None
    verdict = read_verdict(policy)
    if verdict is None:
        return chosen
    is_untested = not verdict.fresh and verdict.delivery == "final"
    if is_untested and chosen is not None and chosen.samples:
        return chosen
    return Delivery(verdict.delivery, samples=not verdict.deterministic)


def read_verdict(policy: Loaded | SavedPolicy) -> Verdict | None:
    """Return the verdict of a proof, or that of the run if it was passed on these weights."""
    with suppress(*UNREADABLE):
        if "verdict" in policy.state:
            return Verdict.from_dict(policy.state["verdict"])
        directory = checkpoint.find_run_directory(policy.path)
        stored = json.loads((directory / VERDICT_FILE).read_bytes())
        is_current = stored.get("weights") == identify_weights(policy)
        if "weights" not in stored:  # it is not bound to any, so a choice is newer
            is_current = read_choice(directory) is None
        if is_current and stored["version"] == policy.state["version"]:
            return Verdict.from_dict(stored)
    return None


def find_verdict_of_weights(policy: SavedPolicy) -> Verdict | None:
    """Find the verdict whose figures are of a loaded policy of a run, which may be its proof or its peak."""
    directory = checkpoint.find_run_directory(policy.path)
    proof = read_proof(directory)
    if proof is not None and not _is_suspended(proof) and identify_weights(proof) == identify_weights(policy):
        return read_verdict(proof)
    if policy.path.name == checkpoint.PEAK and checkpoint.list_checkpoints(directory):
        verdict = read_verdict(checkpoint.load_newest(directory))
        return verdict if verdict is not None and verdict.peak_steps == policy.state["steps"] else None
    verdict = read_verdict(policy)
    return None if verdict is None or verdict.delivery in ("proof", "tuned", "peak") else verdict


def read_last_verdict(directory: Path) -> Verdict | None:
    """Return a run's last verdict, though training may have gone on since."""
    with suppress(*UNREADABLE):
        return Verdict.from_dict(json.loads((directory / VERDICT_FILE).read_bytes()))
    return None


def write_verdict(directory: Path, verdict: Verdict, newest: Loaded) -> None:
    """On a full disk the one before stays."""
    stored = verdict.to_dict() | {"version": newest.state["version"], "weights": identify_weights(newest)}
    with suppress(OSError):
        write_file(directory / VERDICT_FILE, json.dumps(stored, indent=1).encode())


def read_choice(directory: Path) -> Choice | None:
    """Return that of the last validation."""
    with suppress(*UNREADABLE):
        return decode(Choice, json.loads((directory / CHOICE_FILE).read_bytes()))
    return None


def write_choice(directory: Path, choice: Choice) -> None:
    """On a full disk the final weights are delivered."""
    with suppress(OSError):
        write_file(directory / CHOICE_FILE, json.dumps(encode(choice)).encode())


def write_record(directory: Path, case: Case, decision: Decision) -> None:
    """On a full disk the one before stays."""
    stored = {"format": FORMAT, "case": encode(case), "decision": encode(decision)}
    with suppress(OSError):
        write_file(directory / RECORD_FILE, json.dumps(stored, separators=(",", ":")).encode())


def _read_record(path: Path) -> Json:
    return lift_values("record", json.loads(path.read_bytes()), path)


def read_case(directory: Path) -> Case:
    """Read the inputs of a run's last verdict; raises ConfigError if they are missing or damaged."""
    path = directory / RECORD_FILE
    if not path.is_file():
        raise ConfigError(f"{directory} has no {RECORD_FILE}; `slipstream judge` plays a test and records it")
    with explain_read_errors(f"{path}: damaged"):
        return decode(Case, _read_record(path)["case"])


def has_changed_since(directory: Path, case: Case) -> bool:
    """Tell whether a run has been trained further since a test, or its proof has been suspended."""
    if not checkpoint.list_checkpoints(directory):
        return False
    proven = read_proof(directory)
    last = read_last_verdict(directory)
    if proven is not None and _is_suspended(proven) and last is not None and last.beats_base:
        return True
    return identify_policy(checkpoint.load_newest(directory)) != case.record.weights


def read_decision(directory: Path) -> Decision | None:
    """Return a run's last decision, unless its record is missing."""
    with suppress(*UNREADABLE):
        return decode(Decision, _read_record(directory / RECORD_FILE)["decision"])
    return None


def read_proof(directory: Path) -> SavedPolicy | None:
    """Read the policy that has beaten a run's controller, if one has; raises ConfigError if it is damaged."""
    path = directory / PROOF
    if not path.is_file():
        return None
    try:
        state, arrays = checkpoint.read_part(path)
    except ConfigError as error:
        command = f"slipstream judge {quote_shell_word(directory)}"
        raise ConfigError(f"{error}; restore it, or move it away and test the newest policy with `{command}`") from None
    return SavedPolicy(path, *checkpoint.lift_state(state, arrays, path, directory))


def describe_proof(proven: SavedPolicy) -> Proof | None:
    """Return the evidence in the file of a proof, unless that holds only its verdict."""
    return decode(Proof, proven.state["proof"]) if "proof" in proven.state else None


def _is_suspended(proven: SavedPolicy) -> bool:
    proof = describe_proof(proven)
    return proof is not None and proof.is_suspended


def keep_proof(directory: Path, policy: Loaded | SavedPolicy, verdict: Verdict, proof: Proof | None) -> None:
    """Make this the run's proof. The policy that it replaces stays beside it; raises OSError."""
    path = directory / PROOF
    path.parent.mkdir(0o700, exist_ok=True)
    before = read_proof(directory)
    if before is not None and identify_policy(before) != identify_policy(policy):
        write_file(_name_former_proof(before), path.read_bytes())
    state: Json = {name: value for name, value in policy.state.items() if name not in NOT_KEPT}
    state["verdict"] = verdict.to_dict()
    if proof is not None:
        state["proof"] = encode(proof)
    checkpoint.write_part(path, state, {name: policy.arrays[name] for name in ("weights", "moments")})


def withdraw_proof(proven: SavedPolicy) -> None:
    """Deliver the controller again. The policy stays beside its former place; raises OSError."""
    replace_path(proven.path, _name_former_proof(proven))


def _name_former_proof(proven: SavedPolicy) -> Path:
    """Two trials of a race may have the same steps."""
    stem = f"{proven.path.stem}-{proven.state['steps']}"
    stems = itertools.chain([stem], (f"{stem}-{number}" for number in itertools.count(2)))
    return next(path for path in map(proven.path.with_stem, stems) if not path.exists())


def keep_sampling(directory: Path) -> None:
    """Before a run is trained further, note that its policy samples, which then holds until a test decides again."""
    with suppress(ConfigError):
        loaded = checkpoint.load_newest(directory)
        choice = read_choice(directory)
        samples = delivers_samples(loaded)
        if samples or (choice is not None and choice.weights == LATER_WEIGHTS):
            seed = loaded.state["config"]["seed"] if choice is None else choice.seed
            write_choice(directory, Choice(LATER_WEIGHTS, Delivery(samples=samples), seed))


def delivers_samples(policy: Loaded | SavedPolicy) -> bool:
    """Tell whether a policy is delivered with sampled actions."""
    verdict = read_verdict(policy)
    choice = read_choice(checkpoint.find_run_directory(policy.path))
    if choice is not None and choice.weights == LATER_WEIGHTS and (verdict is None or not verdict.fresh):
        return choice.delivery.samples
    return (read_delivery(policy) or Delivery()).samples


def secure_proof(directory: Path) -> None:
    """Before a run is trained further, keep a policy whose proof is only in the verdict of its newest checkpoint."""
    last = read_last_verdict(directory)
    if read_proof(directory) is not None or last is None or not last.beats_base or last.delivery != "final":
        return
    try:
        loaded = checkpoint.load_newest(directory)
    except ConfigError:  # the resumption reports it
        return
    if read_verdict(loaded) is not None:
        with hold_directory(directory):
            keep_proof(directory, loaded, last, (read_decision(directory) or Decision()).proof)
