"""Every kind of policy and of space against every operation that follows training, with default options.

The manual's page lists the operations, and the only cells that may be refusals. A second table has every method with
every algorithm and kind of network; `tests/support/combinations.py` writes its page.
"""

from __future__ import annotations

import csv
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import combinations
import numpy as np
import pytest
import torch
from exported import Act, open_export
from gymnasium import spaces
from harness import environment
from policy_kinds import KINDS, ROWS, Kind, OwnTorso

import slipstream as ss
from benchmarks.common.clients import Client, drive, serving
from slipstream.config.registry import list_built_in_names
from slipstream.envs.core.spaces import list_leaves
from slipstream.exporting.export import KINDS as FORMATS
from slipstream.exporting.formats import has_torchscript
from slipstream.tools.report.write import report

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/guides/exporting.md").read_text().partition("## What every policy can do")[2]
STEPS = 1_200
OUTPUTS = ["parameters", "value", "action"]
TRAITS: dict[str, Callable[[ss.Policy], bool]] = {
    "with built-in convolutions other than those of a board": lambda policy: (
        policy.run.net.torso not in ("board", f"{OwnTorso.__module__}.OwnTorso")
        and (policy.description.images or policy.run.net.torso not in ("auto", "mlp", "table"))
    ),
    "with Dict or Tuple actions": lambda policy: bool(policy.description.decoder.parts),
    "with Text observations": lambda policy: any(
        isinstance(leaf, spaces.Text) for leaf in list_leaves(policy.description.observation_space)
    ),
}
REFUSALS = {trait: re.findall("`(.*?)`", cell) for trait, cell in re.findall(r"^\| (with .*?) \| (.*?) \|", PAGE, re.M)}


@dataclass
class Trained:
    """A finished run. Operations that change a run work on a copy."""

    kind: Kind
    result: ss.Result

    @cached_property
    def policy(self) -> ss.Policy:
        return ss.load(self.result)

    @cached_property
    def episodes(self) -> list[list[tuple[Any, Any, Any]]]:
        """The observations, masks and deterministic actions of two episodes."""
        env = self.kind.env()
        episodes = []
        for seed in range(2):
            obs, info = env.reset(seed=seed)
            self.policy.reset()
            steps = []
            for _ in range(8):
                action = self.policy.act(obs, deterministic=True, action_mask=info.get("action_mask"))
                steps.append((obs, info.get("action_mask"), action))
                obs, *_, info = env.step(action)
            episodes.append(steps)
        return episodes

    def assert_acts_alike(self, begin_episode: Callable[[], Act], is_padded: bool = False) -> None:
        """Compare actions. Rounding may decide a near tie, so one discrete action in all may differ."""
        space = self.kind.actions
        misses = 0
        for steps in self.episodes:
            act = begin_episode()
            for obs, mask, expected in steps:
                action = act(pad_sequences(self.kind.observations, obs) if is_padded else obs, mask)
                if not isinstance(space, spaces.Dict | spaces.Tuple):
                    action = np.reshape(action, space.shape).astype(space.dtype)
                misses += not np.allclose(spaces.flatten(space, action), spaces.flatten(space, expected), atol=1e-3)
        assert misses <= (not isinstance(space, spaces.Box))

    def export(self, format: str, place: Path) -> Path:
        made = ss.export(self.result, format, out=place / "policy", env=self.kind.env)
        outputs = [name for name in OUTPUTS if (format, name) != ("c", "value")]
        assert made.outputs == outputs + ["state_after"] * bool(self.policy.state_size)
        return Path(made.file)

    def fine_tune(self, place: Path, **options: Any) -> ss.Result:
        options |= self.kind.own_network
        tuned = ss.train(self.kind.env, init=self.result, total_steps=200, run=place, show="none", **options)
        assert tuned.steps >= 200
        assert "changes nothing" not in (place / "log.jsonl").read_text()
        return tuned


def pad_sequences(space: spaces.Space, obs: Any) -> Any:
    """An export takes a Sequence as rows with one more column, which is 1 for an element."""
    if isinstance(space, spaces.Dict):
        return {key: pad_sequences(part, obs[key]) for key, part in space.items()}
    if not isinstance(space, spaces.Sequence):
        return obs
    rows = np.zeros((ROWS, 1 + space.feature_space.shape[0]), np.float32)
    for row, element in zip(rows, obs, strict=False):
        row[:] = [*element, 1]
    return rows


def check_verdict(trained: Trained, place: Path) -> None:
    verdict = trained.result.verdict
    assert trained.result.updates
    assert not verdict.first_error, verdict
    assert verdict.fresh, verdict
    assert trained.result.summary["policy"]


def check_act(trained: Trained, place: Path) -> None:
    assert all(trained.kind.actions.contains(action) for steps in trained.episodes for *_, action in steps)


def check_eval(trained: Trained, place: Path) -> None:
    assert np.isfinite(ss.evaluate(trained.result, 4).mean)


def check_against(trained: Trained, place: Path) -> None:
    evaluation = ss.evaluate(trained.result, 4, against=trained.result.directory, deterministic=True)
    assert evaluation.against.mean == pytest.approx(evaluation.mean, rel=1e-4)


def check_save(trained: Trained, place: Path) -> None:
    ss.evaluate(trained.result, 2, save=place / "steps.csv")
    with (place / "steps.csv").open() as file:
        assert len(list(csv.DictReader(file))) == 16
    ss.evaluate(trained.result, 2, save=place / "steps.npz")
    assert len(np.load(place / "steps.npz")["action"]) == 16


def check_policy_file(trained: Trained, place: Path) -> None:
    file = ss.export(trained.result, out=place / "policy.safetensors").file
    policy = ss.load(file, torso=OwnTorso if trained.kind.own_network else None)

    def begin_episode() -> Act:
        policy.reset()
        return lambda obs, mask: policy.act(obs, deterministic=True, action_mask=mask)

    trained.assert_acts_alike(begin_episode)


def check_export(format: str, trained: Trained, place: Path) -> None:
    if (format == "torchscript" and not has_torchscript()) or (format == "c" and not shutil.which("cc")):
        pytest.skip(f"this machine cannot write {format}")
    file = trained.export(format, place)
    trained.assert_acts_alike(open_export(file, format, trained.policy), is_padded=True)


def check_module(trained: Trained, place: Path) -> None:
    module = trained.policy.as_module()

    def begin_episode() -> Act:
        state = torch.zeros(1, module.state_size)

        def act(obs: Any, mask: Any) -> Any:
            action, state[:] = module(make_batch(obs), None if mask is None else mask[None], state)
            return action[0].numpy()

        return act

    trained.assert_acts_alike(begin_episode, is_padded=True)


def make_batch(obs: Any) -> Any:
    if isinstance(obs, dict):
        return {key: make_batch(entry) for key, entry in obs.items()}
    return tuple(map(make_batch, obs)) if isinstance(obs, tuple) else np.asarray(obs)[None]


def check_distribution(trained: Trained, place: Path) -> None:
    policy = trained.policy
    space = trained.kind.actions
    for steps in trained.episodes:
        policy.reset()
        for obs, mask, action in steps:
            found = policy.distribution(obs, mask)
            policy.act(obs, action_mask=mask, deterministic=True)
            if isinstance(space, spaces.Box):
                assert found.mean == pytest.approx(np.ravel(action))
            elif isinstance(space, spaces.Discrete):
                scores = found.q_values if found.probabilities is None else found.probabilities
                assert scores[action - space.start] == pytest.approx(scores.max(), abs=1e-5)
            else:
                assert found.probabilities.sum() == pytest.approx(len(policy.description.head.sizes))


def check_serve(trained: Trained, place: Path) -> None:
    clients = []
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setenv("PYTHONPATH", environment()["PYTHONPATH"])
        _, port = stack.enter_context(serving(trained.result.directory))

        def begin_episode() -> Act:
            clients.append(client := Client(port, trained.kind.env()))
            assert client.greeted == {"ok": True}
            return lambda obs, mask: client.ask({"obs": obs, "reward": 0, "action_mask": mask})["action"]

        if trained.policy.deterministic:
            trained.assert_acts_alike(begin_episode)
        else:
            obs, mask, _ = trained.episodes[0][0]
            assert begin_episode()(obs, mask) is not None
    for client in clients:
        client.close()


def check_init(trained: Trained, place: Path) -> None:
    """As the guide to fine-tuning does it. Gradients take the weights of every network that they can train."""
    tuned = ss.load(trained.fine_tune(place / "run", algo={"learning_rate": 1e-4}))
    source = trained.policy.run
    assert bool(tuned.run.teacher) == (not source.traits.has_loss and not source.net.base)


def check_init_with_another_algorithm(trained: Trained, place: Path) -> None:
    """Take an algorithm whose policy has another form, where the spaces allow one."""
    source = trained.policy.run
    env = trained.policy.description
    algorithm = "impala"
    if source.algorithm not in ("sac", "dqn", "xqc"):
        algorithm = "dqn" if env.head.kind == "categorical" else "cmaes"
    if env.head.kind == "gaussian" and np.isfinite(env.action_space.low).all() and source.algorithm != "ppo":
        algorithm = "sac"
    assert ss.load(trained.fine_tune(place / "run", algorithm=algorithm)).run.algorithm == algorithm


def check_agent(trained: Trained, place: Path) -> None:
    env = trained.kind.env()
    options = {"init": trained.result.directory, "total_steps": 200, "run": place / "run", "show": "none"}
    with ss.Agent(env.observation_space, env.action_space, wait=True, **options, **trained.kind.own_network) as agent:
        drive(agent, env)
    assert agent.result.steps >= 200


def check_resume(trained: Trained, place: Path) -> None:
    copy = shutil.copytree(trained.result.directory, place / "run")
    steps = trained.result.steps + 100
    assert ss.resume(copy, env=trained.kind.env, total_steps=steps, show="none").steps >= steps


def check_replay(trained: Trained, place: Path) -> None:
    assert ss.replay(trained.result.directory, env=trained.kind.env).identical


def check_report(trained: Trained, place: Path) -> None:
    assert trained.result.summary["policy"] in report([trained.result.directory]).read_text(encoding="utf-8")


OPERATIONS: dict[str, Callable[[Trained, Path], None]] = {
    "verdict": check_verdict,
    "act": check_act,
    "eval": check_eval,
    "eval --against": check_against,
    "eval --save": check_save,
    "export policy": check_policy_file,
    "export onnx": partial(check_export, "onnx"),
    "export torch.export": partial(check_export, "torch.export"),
    "export torchscript": partial(check_export, "torchscript"),
    "export numpy": partial(check_export, "numpy"),
    "export c": partial(check_export, "c"),
    "as_module": check_module,
    "distribution": check_distribution,
    "serve": check_serve,
    "init": check_init,
    "init with another algorithm": check_init_with_another_algorithm,
    "Agent(init=)": check_agent,
    "resume": check_resume,
    "replay": check_replay,
    "report": check_report,
}
# CI has these operations for each algorithm, and a few other cells; `make evidence` has all cells.
ALWAYS = ["verdict", "act", "export policy", "as_module", "distribution", "resume", "replay", "report"]
IN_CI = list_built_in_names("algorithm")


@pytest.fixture(
    scope="module", params=[pytest.param(name, marks=[] if name in IN_CI else [pytest.mark.slow]) for name in KINDS]
)
def trained(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, judged_trials: None
) -> Iterator[Trained]:
    kind = KINDS[request.param]
    place = tmp_path_factory.mktemp("kind")
    options = {"total_steps": STEPS, "show": "none"}
    if kind.parent is not None:
        options["init"] = ss.train(kind.env, run=place / "parent", **options | kind.parent).directory
    result = ss.train(kind.env, run=place / "run", **options | kind.options)
    yield Trained(kind, result)
    shutil.rmtree(place)


@pytest.mark.parametrize("operation", OPERATIONS)
@pytest.mark.crossed("trained", "operation", always=ALWAYS, every=20)
@pytest.mark.trains
def test_cell(trained: Trained, operation: str, tmp_path: Path, record_property: Callable) -> None:
    is_refused = any(operation in REFUSALS[trait] and applies(trained.policy) for trait, applies in TRAITS.items())
    record_property("cell", "refusal" if is_refused else "works")
    if not is_refused:
        OPERATIONS[operation](trained, tmp_path)
        return
    with pytest.raises(ss.ConfigError, match="format") as refusal:
        OPERATIONS[operation](trained, tmp_path)
    assert len(str(refusal.value).splitlines()) == 1


@pytest.mark.slow
@pytest.mark.parametrize("cell", combinations.CELLS, ids=str)
@pytest.mark.trains
def test_a_combination_trains_or_names_its_refusal(cell: combinations.Cell, record_property: Callable) -> None:
    """`check` agrees with `train`, and the advice of a refusal is accepted."""
    arguments = cell.make_arguments()
    refusal = combinations.try_training(arguments)
    record_property("cell", "refusal" if refusal else "works")
    reason = combinations.generalize(refusal, cell)
    assert reason in combinations.read_page()[cell]
    assert combinations.generalize(combinations.try_checking(arguments), cell) == reason
    for call in combinations.list_advised_calls(refusal, arguments):
        assert combinations.try_checking(call) == combinations.TRAINS, refusal


def test_ci_resumes_and_replays_every_algorithm() -> None:
    assert set(IN_CI) <= set(KINDS)
    assert {"resume", "replay"} <= set(ALWAYS)


def test_the_manual_lists_the_operations_and_the_refusals() -> None:
    assert re.findall("`(.*?)`", PAGE.split("\n\n")[2]) == list(OPERATIONS)
    assert {f"export {name}" for name in FORMATS} <= set(OPERATIONS)
    assert list(REFUSALS) == list(TRAITS)
