"""The inference server says what an actor's own network would; networks compute on another device as they do here."""

from __future__ import annotations

import dataclasses
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import numpy as np
import pytest
import torch
from harness import until

from slipstream.assembly import store_contents
from slipstream.assembly.pipeline import make_sink
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.files import run_from_dict
from slipstream.config.options import Split
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.errors import ConfigError
from slipstream.experience.inference_client import Mailbox
from slipstream.planning.completion import complete_run
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Header, Word
from slipstream.store.parameters import Segment, Store, initialize
from slipstream.workers.actor import Actor, ask
from slipstream.workers.inference_server import RequestBatcher, infer, make_desk
from slipstream.workers.job import Job


def silent(*words: Any, **more: Any) -> None:
    """A log that nobody reads."""


def asked(env: str = "tests/Noise-v0", wait: float = 5.0, batch: int = 0, **more: Any) -> Run:
    """A run with two actors and an inference server."""
    split = {"inference": "server", "inference_wait": wait, "inference_batch": batch}
    base: dict[str, Any] = {"env": env, "algorithm": "impala", "workers": 2, "copies": 3, "split": split}
    return complete_run(run_from_dict({**base, "algo": {"rollout_steps": 9}, **more}))


class Place:
    """The store of a run, with a handle for each seat: two actors, the learner, the server."""

    def __init__(self, folder: Any, run: Run) -> None:
        self.run, self.folder = run, folder
        layout, weights, _ = store_contents.plan_store(run, UserObjects())
        weights += np.random.default_rng(0).normal(0, 0.3, weights.shape).astype(np.float32)  # sure of what it does
        self.segment = Segment.create(layout.locate_regions()[1], [str(folder)])
        initialize(self.segment.path, layout, weights)
        self.stores = [Store(self.segment.path, i) for i in range(layout.workers)]

    def publish(self) -> None:
        """A new version, which says something else."""
        with self.stores[2].update() as slot:
            slot.weights[:] *= -1
            slot.header[Header.VERSION] += 1

    def close(self) -> None:
        for store in self.stores:
            store.close()
        self.segment.close()


@contextmanager
def place(folder: Any, run: Run) -> Iterator[Place]:
    made = Place(folder, run)
    try:
        yield made
    finally:
        made.close()


@contextmanager
def serving(p: Place) -> Iterator[None]:
    """Its inference server, in a thread."""
    p.stores[3].close()
    server = threading.Thread(
        target=infer,
        args=(Job(p.run, UserObjects(), index=3, incarnation=0, store_path=p.segment.path, directory=p.folder),),
    )
    server.start()
    try:
        until(lambda: p.stores[0].rows[3, Counter.PHASE] != Phase.STARTING, what="the server's start")
        yield
    finally:
        p.stores[0].control[Word.STOP] = 1
        server.join(10)
        assert not server.is_alive()


def collected(p: Place, actor: int, rollouts: int) -> list[dict[str, Any]]:
    """What an actor collects, one rollout after the other."""
    store = p.stores[actor]
    worker = Actor(WorkerContext(p.run, UserObjects(), actor, 0, store.row, silent, p.folder))
    outbox = make_sink(p.run, store, worker.env, worker.policy.network, actor)
    asking = ask(worker, store) if p.run.split.inference == "server" else None
    found = []
    for _ in range(rollouts):
        store.row[Counter.PHASE] = Phase.COLLECT
        store.read(worker.policy.snapshot)
        r = outbox.get_free_rollout()
        assert worker.collect(r, lambda: False)
        worker.context.count(r, worker.policy.snapshot.tick)
        if asking is not None:
            r.version, asking.oldest = asking.oldest, -1
        found.append({k: np.copy(v) for k, v in vars(r).items() if isinstance(v, np.ndarray | int)})
    store.row[Counter.PHASE] = Phase.WAIT
    return found


def kept(run: Run) -> Run:
    """The same run with actors that compute their own network."""
    return dataclasses.replace(run, split=Split())


@pytest.mark.parametrize(
    "more",
    [
        {},
        {"net": {"core": "lstm"}},
        {"net": {"core": "attention", "window": 4}, "normalize_observations": True},
        {"algorithm": "dqn", "algo": {"explore_start": 0.3}, "replay": {"capacity": 1000}},
    ],
    ids=["mlp", "lstm", "attention", "dqn"],
)
def test_actions_with_an_inference_server_equal_local_ones(more: dict[str, Any], tmp_path: Any) -> None:
    """With the same weights and seeds: actions, probabilities, and what is remembered through ends and rollouts."""
    run = asked(**more)
    with place(tmp_path, kept(run)) as p:
        alone = [collected(p, actor, 4) for actor in (0, 1)]
    with place(tmp_path, run) as p:
        with serving(p), ThreadPoolExecutor(2) as pool:
            p.stores[0].rows[:2, Counter.PHASE] = Phase.COLLECT  # each is waited for from now on
            together = list(pool.map(lambda actor: collected(p, actor, 4), (0, 1)))
        server, questions = p.stores[0].rows[3], 2 * 4 * run.algo.rollout_steps
        assert server[Counter.ANSWERED] == questions * 3
        assert server[Counter.PASSES] <= questions // 2 + 1  # those of both were answered together
        assert p.stores[0].rows[:, Counter.ALONE].sum() == 0
    mine, theirs = ([r for actor in found for r in actor] for found in (alone, together))
    assert any(r["starts"][1:].any() for r in mine)  # episodes ended
    for one, other in zip(mine, theirs, strict=True):
        for name, value in one.items():
            np.testing.assert_allclose(other[name], value, rtol=1e-4, atol=1e-5, err_msg=name)


def question(
    p: Place, actor: int, answers: RequestBatcher, least: int = 0, seconds_ago: float = 0.0
) -> tuple[Mailbox, int]:
    """Something that an actor asks."""
    box = answers.boxes[actor]
    p.stores[actor].row[Counter.PHASE] = Phase.COLLECT
    number = box.ask(np.ones_like(box.obs), box.before, np.zeros(len(box.starts), bool), least)
    box.time[0] -= seconds_ago
    return box, number


def test_weights_are_pulled_when_a_request_needs_later_ones(tmp_path: Any) -> None:
    with place(tmp_path, asked()) as p:
        answers, said = make_desk(p.run, UserObjects(), p.stores[3]), []
        for least in (0, 0, 1, 0):
            box, number = question(p, 0, answers, least)
            assert not box.is_answered(number)
            questions, _ = answers.select_due_requests()
            answers.answer(questions)
            assert box.is_answered(number)
            assert answers.select_due_requests()[0] == []
            said.append((box.version, box.params.copy()))
            if len(said) == 1:
                p.publish()
        assert [version for version, _ in said] == [0, 0, 1, 1]
        assert np.array_equal(said[0][1], said[1][1])
        assert not np.allclose(said[1][1], said[2][1])


def test_a_rollout_is_as_old_as_the_oldest_weights_that_acted_in_it(tmp_path: Any) -> None:
    """The other actor begins a rollout meanwhile, and so brings the server new weights."""
    with place(tmp_path, asked(wait=0.0)) as p:
        worker = Actor(WorkerContext(p.run, UserObjects(), 0, 0, p.stores[0].row, silent, p.folder))
        asking = ask(worker, p.stores[0])
        given = np.ones((3, 2), np.float32), np.zeros((3, 0), np.float32), np.zeros(3, bool)
        versions = []
        with serving(p):
            for _ in range(2):
                p.publish()
                p.stores[0].read(worker.policy.snapshot)
                asking(*given)
                versions.append(asking.box.version)
        assert (versions, asking.oldest) == ([1, 2], 1)
        asking.oldest = -1
        p.publish()
        asking(*given)  # the server has left: by itself, with what it has pulled
        assert asking.oldest == 2
        assert p.stores[0].row[Counter.ALONE] == 3


def test_the_server_waits_no_longer_than_allowed_and_only_for_acting_actors(tmp_path: Any) -> None:
    with place(tmp_path, asked(wait=5.0)) as p:
        answers = make_desk(p.run, UserObjects(), p.stores[3])
        assert answers.select_due_requests()[0] == []
        first = question(p, 0, answers)
        assert [q for q, _ in [answers.select_due_requests()]] == [[first]]  # the other actor does nothing
        p.stores[1].row[Counter.PHASE] = Phase.COLLECT
        questions, left = answers.select_due_requests()
        assert questions == []
        assert 0 < left <= 5
        first[0].time[0] -= 5.0  # it was asked five seconds ago
        assert answers.select_due_requests()[0] == [first]
        second = question(p, 1, answers, seconds_ago=9.0)
        assert answers.select_due_requests()[0] == [second, first]  # all there are, the oldest first


def test_a_pass_is_no_larger_than_allowed(tmp_path: Any) -> None:
    with place(tmp_path, asked(batch=5)) as p:  # rows; an actor has three
        answers = make_desk(p.run, UserObjects(), p.stores[3])
        second, first = question(p, 0, answers), question(p, 1, answers, seconds_ago=1.0)
        for expected in ([first], [second], []):
            questions, _ = answers.select_due_requests()
            assert questions == expected
            if questions:
                answers.answer(questions)


@pytest.mark.guarantee
def test_a_question_of_a_killed_actor_or_server_is_not_taken_for_another(tmp_path: Any) -> None:
    """Its successor asks anew; the old answer, or half of one, must not count."""
    with place(tmp_path, asked()) as p:
        answers = make_desk(p.run, UserObjects(), p.stores[3])
        _, number = question(p, 0, answers)
        taken, _ = answers.select_due_requests()
        box, following = question(p, 0, answers)  # the actor has been replaced while the server computes
        assert following == number + 1
        answers.answer(taken)
        assert not box.is_answered(following)
        successor = make_desk(p.run, UserObjects(), p.stores[3])
        successor.answer(successor.select_due_requests()[0])
        assert box.is_answered(following)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"split": {"inference_wait": 0.5}}, "split.inference_wait: 0.5 is an option of split.inference: server"),
        ({"split": {"inference": "server", "inference_batch": -1}}, "split.inference_batch: -1 is negative"),
        ({"algorithm": "a3c", "split": {"inference": "server"}}, "option of algorithms with a learner"),
        ({"device": "gpu"}, "device: no such value 'gpu'"),
    ],
)
def test_invalid_options_are_rejected(options: dict[str, Any], message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        complete_run(run_from_dict({"algorithm": "impala", "workers": 1, **options}))


# -- other devices -------------------------------------------------------------------------------------


def test_a_device_that_is_not_there_is_named_with_what_is() -> None:
    if torch.cuda.is_available():
        pytest.skip("there is a GPU")
    run = complete_run(run_from_dict({"workers": 1, "device": "cuda:3"}))
    with pytest.raises(ConfigError, match=r"device: 'cuda:3' is not here.*; here is: cpu$"):
        store_contents.plan_store(run, UserObjects())
