"""Counts the environments that a run has open at the same time, and gives each its `env_index`."""

from __future__ import annotations

from slipstream.config.run import Run

EVALUATION_COPIES = 16


def assign_env_indices(run: Run) -> dict[str, int]:
    """The first `env_index` of each user of environments; workers have those from 0."""
    if run.exclusive:
        return dict.fromkeys(("learners", "evaluation", "video", "end"), 0)
    learners = run.worker_count * run.copies
    evaluation = learners + run.processes.hub_kinds.count("learner")
    video = evaluation + (count_evaluation_copies(run) if run.evaluate_every else 0)
    return {"learners": learners, "evaluation": evaluation, "video": video, "end": video + bool(run.watch.video_every)}


def count_evaluation_copies(run: Run) -> int:
    """Count the environments of an evaluation during training, which gets a quarter of `max_envs` at most."""
    most = max(1, run.max_envs // 4) if run.max_envs else EVALUATION_COPIES
    return min(EVALUATION_COPIES, most, run.evaluate_episodes)


def count_open_envs(run: Run) -> int:
    """Count the most environments that a run, or all members of its population, have open."""
    first = assign_env_indices(run)
    unused = (first["evaluation"] - first["learners"]) * (run.replay.hindsight == "none")  # only HER opens them
    return (first["end"] - unused) * run.population
