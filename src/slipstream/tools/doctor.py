"""`slipstream doctor` checks this machine's packages, cores, memory, parameter store and extras."""

from __future__ import annotations

import os
import platform
import shutil
import sys
from importlib.metadata import PackageNotFoundError, version

from slipstream.config.machine import count_usable_cores, is_installed
from slipstream.config.values import Json
from slipstream.planning.devices import examine_gpus
from slipstream.system.shared_memory import list_segment_directories
from slipstream.version import describe_version


def examine() -> list[Json]:
    """Run all checks. Each result has a name, a status, a text, and whether training needs it."""
    checks = [
        _check_versions(),
        _check_cores(),
        _check_bfloat16(),
        _check_kernels(),
        _check_gpu(),
        _check_shared_memory(),
        _store(),
    ]
    for extra, package, what in (
        ("box2d", "Box2D", "LunarLander, BipedalWalker, CarRacing"),
        ("classic", "pygame", "rendering of classic control"),
        ("atari", "ale_py", "Atari games"),
        ("mujoco", "mujoco", "MuJoCo's robots"),
        ("robotics", "gymnasium_robotics", "Gymnasium-Robotics' goal-conditioned arms and mazes"),
        ("panda", "panda_gym", "panda-gym's goal-conditioned arms"),
        ("minigrid", "minigrid", "MiniGrid and BabyAI"),
        ("sumo", "libsumo", "road traffic simulated by SUMO"),
        ("cluster", "ray", "workers on other machines, by Ray"),
        ("federated", "flwr", "federated learning, by Flower"),
        ("minari", "minari", "demonstrations, of Minari"),
        ("envpool", "envpool", "environments stepped in C++ threads, of EnvPool"),
        ("playground", "mujoco_playground", "the environments of MuJoCo Playground"),
        ("brax", "brax", "the environments of Brax"),
        ("jax", "jaxmarl", "environments in JAX, of gymnax and JaxMARL"),
        ("openspiel", "pyspiel", "board and card games of OpenSpiel, and its tree search"),
        ("pettingzoo", "mpe2", "PettingZoo's multi-agent environments"),
        ("bench", "stable_baselines3", "comparisons with Stable-Baselines3"),
        ("plot", "matplotlib", "plots of learning curves"),
        ("video", "imageio_ffmpeg", "videos of a policy at play (slipstream watch)"),
        ("export", "onnxruntime", "trained policies as ONNX files (slipstream export)"),
        ("wandb", "wandb", "metrics in Weights & Biases (--watch.wandb)"),
        ("sb3", "stable_baselines3", "the wrappers and the logger of Stable-Baselines3 in slipstream.sb3"),
        ("keras", "keras", "a Keras model as your own network (--network)"),
        ("mlflow", "mlflow", "metrics in MLflow (--watch.mlflow)"),
        ("notebook", "pandas", "a run's metrics as a data frame, and its curves (ss.start)"),
        ("search", "optuna", "slipstream search"),
        ("gpu", "pynvml", "the memory of each GPU among a run's metrics"),
    ):
        here = is_installed(package)
        text = f"{what}" if here else f"would add {what}: pip install 'slipstream-rl[{extra}]'"
        checks.append({"name": f"extra {extra}", "ok": here, "text": text, "needed": False})
    return checks


def _check_versions() -> Json:
    names = []
    for package in ("torch", "gymnasium", "numpy", "tensorboard"):
        try:
            names.append(f"{package} {version(package)}")
        except PackageNotFoundError:
            return {"name": "packages", "ok": False, "text": f"{package} is not installed", "needed": True}
    python = f"Python {platform.python_version()}"
    return {
        "name": "packages",
        "ok": sys.version_info >= (3, 11),
        "text": ", ".join([f"Slipstream {describe_version()}", python, *names]),
        "needed": True,
    }


def _check_cores() -> Json:
    cores, host = count_usable_cores(), os.cpu_count()
    text = f"{cores} usable" + (
        f" of the host's {host} (affinity, cgroup limits and efficiency cores)" if host != cores else ""
    )
    return {"name": "cores", "ok": True, "text": text, "needed": True}


def _check_bfloat16() -> Json:
    from slipstream.config.machine import detect_native_bfloat16

    native = detect_native_bfloat16()
    if native is None:
        text = "the CPU does not report whether it supports bfloat16"
    elif native:
        text = f"supported by the CPU ({', '.join(native)}): --precision bfloat16 may be faster"
    else:
        text = "not supported by the CPU (neither amx_bf16 nor avx512_bf16): --precision float32 is faster"
    return {"name": "bfloat16", "ok": bool(native), "text": text, "needed": False}


def _check_kernels() -> Json:
    from slipstream.nets.kernels import library

    kernels = library.find()
    if isinstance(kernels, str):
        text = f"none, so torch and NumPy compute everything, which is slower: {kernels}"
    else:
        text = f"{kernels.name}; they compute MLPs, LSTMs, the plain CNNs and the optimizers"
    return {"name": "compiled kernels", "ok": not isinstance(kernels, str), "text": text, "needed": False}


def _check_gpu() -> Json:
    gpus = examine_gpus()
    texts = [f"{gpu.model} does not compute ({gpu.problem})" for gpu in gpus if gpu.problem]
    working = [gpu.model for gpu in gpus if not gpu.problem]
    if working:
        texts.append(f"{', '.join(working)}: --device auto takes a GPU for a large network")
    else:
        texts.append("none that torch can use; learning is on the CPU")
    return {"name": "GPU", "ok": bool(working), "text": "; ".join(texts), "needed": False}


def _check_shared_memory() -> Json:
    place = [*list_segment_directories(), "."][0]
    free = shutil.disk_usage(place).free / 2**20
    text = f"{place} has {free:,.0f} MiB free"
    if free < 64:
        text += "; small: large networks fall back to a file (docker: --shm-size=1g)"
    return {"name": "shared memory", "ok": True, "text": text, "needed": True}


def _store() -> Json:
    """Make a store, update and read it: shared memory, the lock and the optimizer at once."""
    import numpy as np

    from slipstream.store.layout import Layout, Snapshot
    from slipstream.store.optimizer import SharedOptimizer, get_state_layout
    from slipstream.store.parameters import Segment, Store, initialize

    try:
        layout = Layout(1024, get_state_layout("adam", 1024), 0, 1)
        segment = Segment.create(layout.locate_regions()[1], list_segment_directories())
        initialize(segment.path, layout, np.zeros(1024, np.float32))
        handle = Store(segment.path, 0)
        optimizer = SharedOptimizer(handle, "adam", 1e-8, 0.99)
        with handle.update() as slot:
            optimizer.step(slot, np.ones(1024, np.float32), 0.5)
            slot.header[1] += 1
        snapshot = Snapshot(np.zeros(1024, np.float32), 0)
        got = handle.read(snapshot)
        handle.close()
        segment.close()
        good = got == 1 and bool(np.allclose(snapshot.weights, -0.5, atol=1e-5))
        return {
            "name": "parameter store",
            "ok": good,
            "text": "an update was written and read whole",
            "needed": True,
        }
    except Exception as e:
        return {"name": "parameter store", "ok": False, "text": f"{type(e).__name__}: {e}", "needed": True}
