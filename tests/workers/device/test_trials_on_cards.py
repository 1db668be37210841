"""Trials that run at the same time take different cards."""

from __future__ import annotations

import threading
from dataclasses import replace
from pathlib import Path

import pytest

from slipstream.config.files import run_from_dict
from slipstream.processes.launcher import get_inherited_state
from slipstream.training.trials import cards
from slipstream.training.trials.cards import VISIBLE, Cards
from slipstream.training.trials.runner import TrialRunner
from slipstream.training.trials.trial import Trial

RUN = run_from_dict({"env": "CartPole-v1", "algorithm": "ppo", "device": "cuda"})


@pytest.fixture(autouse=True)
def working(monkeypatch):
    names = ["cuda:0", "cuda:1", "cuda:3"]
    monkeypatch.setattr(cards, "list_working_gpus", lambda: names)
    monkeypatch.delenv(VISIBLE, raising=False)
    return names


def read_visible():
    return get_inherited_state()["environ"].get(VISIBLE, "all")


def train_together(monkeypatch, folder: Path, device: str, count: int) -> list[str]:
    """Return the cards that the workers of each trial would see."""
    together = threading.Barrier(count, timeout=30)

    def note_cards(trial):
        assert trial.run.device == device  # which is what the run stores
        together.wait()
        return read_visible()

    monkeypatch.setattr(Trial, "train_here", note_cards)
    with TrialRunner(count) as runner:
        return sorted(runner.map(runner.train, [Trial("trial", replace(RUN, device=device), folder)] * count))


@pytest.mark.parametrize("device", ["cuda", "auto"])
def test_trials_spread_over_the_working_cards(device, monkeypatch, tmp_path):
    assert train_together(monkeypatch, tmp_path, device, 4) == ["1,0,2,3", "3,0,1,2", "all", "all"]


def test_only_the_cards_that_the_user_allows_are_taken(monkeypatch, tmp_path, working):
    working.pop()
    monkeypatch.setenv(VISIBLE, "5,GPU-ab")
    assert train_together(monkeypatch, tmp_path, "cuda", 2) == ["5,GPU-ab", "GPU-ab,5"]


@pytest.mark.parametrize("device", ["cuda:0", "cuda:1", "cpu", "mps"])
def test_a_named_device_stays_and_needs_no_probe(device, monkeypatch, tmp_path):
    monkeypatch.setattr(cards, "list_working_gpus", pytest.fail)
    assert train_together(monkeypatch, tmp_path, device, 2) == ["all", "all"]


def test_the_card_of_a_failed_trial_is_free_again():
    lender = Cards()
    with lender.lend_card(RUN):
        with pytest.raises(ZeroDivisionError), lender.lend_card(RUN):
            raise ZeroDivisionError
        assert read_visible() == "all"
        with lender.lend_card(RUN):
            assert read_visible() == "1,0,2,3"
