"""Tells which of its teacher's actions a clone could not copy."""

from __future__ import annotations

import numpy as np

from slipstream.assembly.remedies import Remedy, doubt_network, list_remedies, offer_memory
from slipstream.config.run import Run
from slipstream.envs.description import Description
from slipstream.nets.distributions import Head
from slipstream.rollout import Array

MIN_EXPLAINED = 0.8  # of the variance of a continuous action
MIN_RECALL = 0.7  # of the states in which the teacher takes a discrete action
MIN_LABELS = 20
MIN_VARIANCE = 1e-6  # of a teacher's raw action, below which it is constant
MAX_NAMED = 3


def list_missed_actions(head: Head, labels: Array, actions: Array) -> list[str]:
    """Describe the worst differences between the teacher's and the clone's raw actions in the same states."""
    labels = labels.reshape(len(labels), -1)
    actions = actions.reshape(labels.shape)
    discrete = len(head.sizes) if head.choices else 0
    missed = []
    for i, (label, action) in enumerate(zip(labels.T, actions.T, strict=True)):
        name = "the action" if labels.shape[1] == 1 else f"action component {i}"
        if i < discrete:
            missed += _compare_choices(name, label, action)
        else:
            missed += _compare_numbers(name, label, action)
    texts = [text for _, text in sorted(missed)]
    if len(texts) > MAX_NAMED:
        return [*texts[:MAX_NAMED], f"{len(texts) - MAX_NAMED} more are similar"]
    return texts


def _compare_numbers(name: str, label: Array, action: Array) -> list[tuple[float, str]]:
    if np.abs(label).max() <= 1:  # the environment gets the clipped action
        action = np.clip(action, -1, 1)
    if label.var() < MIN_VARIANCE:
        return []
    explained = max(0.0, float(1 - np.square(label - action).mean() / label.var()))
    if explained >= MIN_EXPLAINED:
        return []
    return [(explained, f"it explains {explained:.0%} of the variance of {name}")]


def _compare_choices(name: str, label: Array, action: Array) -> list[tuple[float, str]]:
    agreement = float((label == action).mean())
    if agreement < MIN_RECALL:
        return [(agreement, f"it agrees on {name} in {agreement:.0%} of the states")]
    missed = []
    for choice, count in zip(*np.unique(label, return_counts=True), strict=True):
        recall = float((action[label == choice] == choice).mean())
        if count >= MIN_LABELS and recall < MIN_RECALL:
            missed.append((recall, f"where {name} should be choice {int(choice)}, it agrees in {recall:.0%}"))
    return missed


def describe_poor_clone(run: Run, env: Description, missed: list[str]) -> str:
    """Word the warning, with the likely causes."""
    remedies = doubt_network(run, env)
    remedies += offer_memory(run, "its teacher has a state, such as an integral, which the observation lacks")
    if run.network and not (run.normalize_observations or env.dtype == np.uint8):
        options = {"normalize_observations": True}
        remedies.append(Remedy("your network gets raw observations", "--normalize-observations", options))
    width = "net.row_hidden" if run.net.has_tables else "net.hidden"
    causes = list_remedies(run, env, remedies)
    if run.network:
        width = "network"
        causes.append("a teacher with a state, such as an integral, needs a recurrent network")
    causes.append(f"a complex rule needs a larger {width}")
    return f"the clone is poor: {'; '.join(missed)}. Likely causes: {'; '.join(causes)}"
