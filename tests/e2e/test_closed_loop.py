"""Every way to use a policy gives the verdict's return on the verdict's scenarios, with every form of `base`."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from deployments import FORMS, Form, follow_instructions, play_seeds
from export_formats import HAS_TORCHSCRIPT
from exported import Act, open_export
from harness import environment

import slipstream as ss
from benchmarks.common.clients import Client, serving


@dataclass
class Trained:
    form: Form
    result: ss.Result

    def assert_returns_alike(self, begin_episode: Callable[[], Act]) -> None:
        verdict = self.result.verdict
        assert len(verdict.seeds) == verdict.episodes > 10
        mean = np.mean(play_seeds(self.form.env(), verdict.seeds, begin_episode))
        assert mean == pytest.approx(verdict.mean, rel=1e-4)

    def play_policy(self, seeds: Any) -> list[float]:
        return play_seeds(self.form.env(), seeds, partial(begin_policy, ss.load(self.result)))


def begin_policy(policy: ss.Policy) -> Act:
    policy.reset()
    return lambda obs, mask: policy.act(obs, action_mask=mask)


def check_load(trained: Trained, place: Path) -> None:
    trained.assert_returns_alike(partial(begin_policy, ss.load(trained.result.directory)))


def check_policy_file(trained: Trained, place: Path) -> None:
    file = ss.export(trained.result, out=place / "policy.safetensors").file
    trained.assert_returns_alike(partial(begin_policy, ss.load(file, base=trained.form.base)))


def check_export(format: str, trained: Trained, place: Path) -> None:
    if (format == "torchscript" and not HAS_TORCHSCRIPT) or (format == "c" and not shutil.which("cc")):
        pytest.skip(f"this machine cannot write {format}")
    made = ss.export(trained.result, format, out=place / "policy")
    begin_network = open_export(Path(made.file), format, ss.load(trained.result))
    trained.assert_returns_alike(lambda: follow_instructions(made.deployment, trained.form, begin_network()))


def check_module(trained: Trained, place: Path) -> None:
    module = ss.load(trained.result).as_module()
    text = ss.export(trained.result, "numpy", out=place / "policy").deployment

    def begin_network() -> Act:
        state = torch.zeros(1, module.state_size)

        def act(obs: Any, mask: Any) -> Any:
            batch = {key: part[None] for key, part in obs.items()} if isinstance(obs, dict) else obs[None]
            action, state[:] = module(batch, None if mask is None else mask[None], state)
            return action[0].numpy()

        return act

    trained.assert_returns_alike(lambda: follow_instructions(text, trained.form, begin_network()))


def check_serve(trained: Trained, place: Path) -> None:
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setenv("PYTHONPATH", environment()["PYTHONPATH"])
        _, port = stack.enter_context(serving(trained.result.directory))
        client = stack.enter_context(closing(Client(port, trained.form.env())))
        assert client.greeted == {"ok": True}

        def begin_episode() -> Act:
            client.ask({"reward": 0, "terminated": True})
            return lambda obs, mask: client.act(obs, 0, mask)

        trained.assert_returns_alike(begin_episode)


def check_video(trained: Trained, place: Path) -> None:
    video = ss.record_video(trained.result, 2, out=place / "video.gif")
    assert set(video.seeds) <= set(trained.result.verdict.seeds)
    assert video.returns == pytest.approx(trained.play_policy(video.seeds), rel=1e-4)


def check_eval(trained: Trained, place: Path) -> None:
    verdict = trained.result.verdict
    assert ss.evaluate(trained.result, verdict.played).mean == pytest.approx(verdict.mean, rel=1e-4)


def check_opponent(option: str, trained: Trained, place: Path) -> None:
    """The verdict of a further run plays this policy, or else that run starts from its weights."""
    options: dict[str, Any] = {option: trained.result}
    if option == "init" and "residual.limit" in trained.form.options:
        options["residual"] = {"limit": 0}  # a distilled network cannot keep it
    other = ss.train(trained.form.env, total_steps=300, run=place, show="none", workers=1, **options)
    if option == "init" and not ss.load(other).run.teacher:
        trained.assert_returns_alike(partial(begin_policy, ss.load(place / "init.safetensors")))
        return
    (mean,) = [each.mean for each in other.verdict.comparisons if each.name.startswith("the policy")]
    assert mean == pytest.approx(np.mean(trained.play_policy(other.verdict.seeds)), rel=1e-4)


EXPORTS = {name: partial(check_export, name) for name in ("numpy", "c", "onnx", "torch.export", "torchscript")}
DOORS: dict[str, Callable[[Trained, Path], None]] = {
    "load": check_load,
    "policy file": check_policy_file,
    **EXPORTS,
    "as_module": check_module,
    "serve": check_serve,
    "video": check_video,
    "eval": check_eval,
    "against": partial(check_opponent, "against"),
    "init": partial(check_opponent, "init"),
}
IN_CI = ("output with a state and a limit", "load", "policy file", "numpy", "c")  # the limit holds in deployment


def mark_slow(names: Iterable[str]) -> list[Any]:
    return [pytest.param(name, marks=[] if name in IN_CI else [pytest.mark.slow]) for name in names]


@pytest.fixture(scope="module", params=mark_slow(FORMS))
def trained(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, judged_trials: None
) -> Iterator[Trained]:
    form = FORMS[request.param]
    place = tmp_path_factory.mktemp("form")
    result = ss.train(form.env, base=form.base, run=place / "run", show="none", workers=1, **form.options)
    assert result.verdict.delivers_base != form.wins, result.verdict
    yield Trained(form, result)
    shutil.rmtree(place)


@pytest.mark.parametrize("door", mark_slow(DOORS))
@pytest.mark.trains
def test_the_return_is_the_verdicts(trained: Trained, door: str, tmp_path: Path) -> None:
    if trained.form.wins or door not in (*EXPORTS, "as_module"):
        DOORS[door](trained, tmp_path)
        return
    with pytest.raises(ss.ConfigError, match="no correction has beaten the controller"):
        DOORS[door](trained, tmp_path)
