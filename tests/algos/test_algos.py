"""What every file of algos/ must offer. They are found by listing: a new one is tested unasked."""

from __future__ import annotations

import dataclasses
import importlib
import math
import subprocess
import sys
from pathlib import Path

import helpers
import numpy as np
import pytest
import torch

from slipstream.config.files import run_from_dict
from slipstream.config.registry import find_algorithm, get_hyperparameter_class, list_built_in_names
from slipstream.errors import ConfigError
from slipstream.planning.completion import complete_run
from slipstream.rollout import Batch

ALGORITHMS = [
    n for n in list_built_in_names("algorithm") if find_algorithm(n).has_loss and not find_algorithm(n).critics
]  # of the others: test_critics.py, test_cmaes.py and test_lqr.py
HORIZON = 1000
NETS = [
    (head, core, masks)
    for head in helpers.HEADS
    for core in ("none", "lstm")
    for masks in ((False, True) if head != "gaussian" else (False,))
]

pytestmark = pytest.mark.parametrize("name", ALGORITHMS)


def gradient(name, hyper, head="categorical", core="none", masks=False, seed=0, change=lambda r: None):
    """(loss, terms, flat gradient) of one random rollout."""
    (policy, batch, more), flat = case(name, hyper, head, core, masks, seed, change)
    loss, terms = find_algorithm(name).loss(hyper, policy, batch, 100, HORIZON, *more)
    loss.backward()
    return loss, terms, flat


def case(name, hyper, head="categorical", core="none", masks=False, seed=0, change=lambda r: None, net=None):
    """(policy, batch, target network if there is one) of one random rollout, and the flat gradient."""
    policy, _, flat = helpers.network(helpers.HEADS[head], core=core, seed=seed, **(net or {}))
    rollout = helpers.random_rollout(policy, 8, 3, seed, masks)
    change(rollout)
    flat[:] = 0
    module = find_algorithm(name)
    batch = rollout
    if module.prepare is not None:  # then the loss is of a part of the rollout
        batch = module.minibatch(module.prepare(hyper, policy, rollout, np.random.default_rng(seed)), 0)
    more = ()
    if module.target_update is not None:
        target, *_ = helpers.network(helpers.HEADS[head], core=core, seed=seed + 1, **(net or {}))
        more = (target,)
        rollout.epsilon = np.full(3, 0.1, np.float32)
    if getattr(module, "REPLAY", False):
        batch = drawn(rollout)
    return (policy, batch, more), flat


def drawn(rollout):
    """Valid rows of a rollout as a batch from replay; where some actions are forbidden, all have a bonus."""
    r, at = rollout, np.nonzero(rollout.valid)
    n = len(at[0])
    mask = np.ones((n, helpers.HEADS["categorical"].outputs), bool) if r.mask is None else r.mask[at]
    return Batch(
        r.observations()[at],
        r.action[at],
        r.reward[at],
        np.full(n, 0.9, np.float32),
        r.observations()[1:][at],
        mask,
        np.ones(n, np.float32),
        np.zeros(n, np.float32),
        bonus=None if r.mask is None else np.random.default_rng(0).random(mask.shape, np.float32),
    )


def fits(name, head, core="none"):
    """Whether the algorithm takes such actions, and memory."""
    module = find_algorithm(name)
    if module.explore is not None and head != "categorical":
        return False
    return core == "none" or not getattr(module, "REPLAY", False)


def test_hyperparameters_are_a_small_frozen_dataclass_that_can_be_checked(name):
    hyper = get_hyperparameter_class(name)
    assert dataclasses.is_dataclass(hyper)
    assert 0 < len(dataclasses.fields(hyper)) <= 30
    assert hyper.__doc__
    made = hyper()
    made.check()
    with pytest.raises(dataclasses.FrozenInstanceError):
        made.learning_rate = 1.0
    assert made.rollout_steps >= 1
    assert 0 <= made.gamma <= 1
    assert made.optimizer in ("adam", "rmsprop", "sgd")
    assert made.max_gradient_norm >= 0
    complete_run(run_from_dict({"algorithm": name}))


def test_values_out_of_range_are_rejected_by_name(name):
    hyper = get_hyperparameter_class(name)
    for f in dataclasses.fields(hyper):
        if isinstance(f.default, bool) or not isinstance(f.default, int | float):
            continue
        for bad in (-1, math.nan) if isinstance(f.default, float) else (-1,):
            with pytest.raises(ConfigError, match=f.name):
                hyper(**{f.name: bad}).check()


@pytest.mark.heavy
@pytest.mark.parametrize(("head", "core", "masks"), NETS)
def test_the_loss_of_random_experience_is_finite_and_has_a_gradient(name, head, core, masks):
    if not fits(name, head, core):
        pytest.skip("not for this algorithm")
    for seed in range(3):
        loss, terms, flat = gradient(name, get_hyperparameter_class(name)(), head, core, masks, seed)
        assert loss.shape == ()
        assert loss.dtype == torch.float32
        assert terms["loss"] == pytest.approx(loss.item())
        by_policy = set() if find_algorithm(name).explore is not None else {"policy_loss", "entropy"}
        assert {"loss", "value_loss", "explained_variance"} | by_policy <= terms.keys()
        assert all(type(v) is float for v in terms.values())
        assert np.isfinite([terms[k] for k in terms if k != "explained_variance"]).all()
        assert np.isfinite(flat).all()
        assert np.abs(flat).max() > 1e-5


def test_the_loss_is_a_pure_function_of_its_arguments(name):
    """Nothing of its own is drawn or kept: that is what makes a run replayable. The rollout is not changed."""
    hyper, kept = get_hyperparameter_class(name)(), {}

    def keep(rollout):
        kept["rollout"] = rollout
        kept["before"] = {k: v.copy() for k, v in vars(rollout).items() if isinstance(v, np.ndarray)}

    core = "lstm" if fits(name, "categorical", "lstm") else "none"
    torch.manual_seed(0)
    np.random.seed(0)  # noqa: NPY002
    first = gradient(name, hyper, core=core, masks=True, change=keep)
    for key, value in kept["before"].items():
        np.testing.assert_array_equal(getattr(kept["rollout"], key), value, err_msg=key)
    torch.manual_seed(1)
    np.random.seed(1)  # noqa: NPY002
    second = gradient(name, hyper, core=core, masks=True)
    assert first[1] == second[1]
    np.testing.assert_array_equal(first[2], second[2])


@pytest.mark.parametrize("core", ["none", "lstm"])
def test_rewards_of_rows_that_are_not_valid_are_irrelevant(name, core):
    def change(rollout):
        rollout.reward[~rollout.valid] = 1e4

    if not fits(name, "categorical", core):
        pytest.skip("not for this algorithm")
    hyper = get_hyperparameter_class(name)()
    _, _, expected = gradient(name, hyper, core=core)
    _, _, got = gradient(name, hyper, core=core, change=change)
    np.testing.assert_array_equal(expected, got)


def test_nan_in_the_experience_is_seen_in_the_loss(name):
    """The guard of the worker looks at the loss and at the norm of the gradient."""

    def change(rollout):
        rollout.reward[rollout.valid] = np.nan

    loss, _, flat = gradient(name, get_hyperparameter_class(name)(), change=change)
    assert not (math.isfinite(loss.item()) and np.isfinite(flat).all())


def test_the_learning_rate_is_a_function_of_global_steps(name):
    module, hyper = find_algorithm(name), get_hyperparameter_class(name)()
    rates = [module.learning_rate(hyper, s, HORIZON) for s in (0, 500, HORIZON, 10 * HORIZON)]
    assert rates[0] == hyper.learning_rate
    assert rates == sorted(rates, reverse=True)
    assert rates[-1] >= 0
    assert rates[1] == module.learning_rate(hyper, 500, HORIZON)


@pytest.mark.heavy
def test_the_supervising_process_reads_hyperparameters_without_torch(name):
    code = f"import sys, slipstream.algos.{name}; print('torch' in sys.modules)"
    out = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)
    assert out.stdout == "False\n"


def test_an_algorithm_imports_no_rule_or_environment_and_has_a_docstring(name):
    module = importlib.import_module(f"slipstream.algos.{name}")
    source = Path(module.__file__).read_text()
    assert "slipstream.rules" not in source
    assert "slipstream.envs" not in source
    assert len(module.__doc__) > 30
    assert len(module.loss.__doc__) > 100
