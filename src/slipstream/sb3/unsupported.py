"""Arguments of Stable-Baselines3 that have no equivalent, each with the nearest way."""

from __future__ import annotations

from slipstream.errors import ArgumentError, brief

OPTIONS = "options= passes options of slipstream.train"
BUFFER = "Slipstream's buffers lie in shared memory; options={'replay': {'kind': ...}} selects a sampler"
NEAREST = {
    **dict.fromkeys(
        ("use_sde", "sde_sample_freq", "use_sde_at_warmup"),
        "gSDE is not implemented; use Gaussian noise, or an exploration bonus such as options={'explore': 'rnd'}",
    ),
    **dict.fromkeys(("rollout_buffer_class", "rollout_buffer_kwargs", "replay_buffer_class"), BUFFER),
    "optimize_memory_usage": "leave it out, as the replay buffer always stores each observation once",
    "target_update_interval": "the target network is updated after every gradient step; lower tau instead",
    "train_freq": "give it in steps; actors and the learner run at the same time, at the ratio that it implies",
    "action_noise": "TD3 takes NormalActionNoise with a mean of 0 and one sigma; SAC and TQC explore by their entropy",
    "clip_range_vf": "give a number",
    "optimizer_class": "options={'algo': {'optimizer': ...}} selects adam, rmsprop or sgd",
    "optimizer_kwargs": "options={'algo': {'epsilon': ...}} sets the optimizer's epsilon",
    "ortho_init": "the built-in networks are always initialized orthogonally",
    "share_features_extractor": "options={'net': {'critic': ...}} selects a shared or a separate torso",
    "normalize_images": "byte images are always divided by 255; give images of floats to keep their scale",
    "net_arch": "the actor and the critic have the same widths; give one list",
    "activation_fn": "the activations are nn.Tanh, nn.ReLU and nn.SiLU; a features_extractor_class may have any",
    "features_extractor_kwargs": "they are for a features_extractor_class of your own",
    "monitor_dir": "episodes are in the run's metrics.jsonl, and a callback with on_episode gets each",
    "monitor_kwargs": "numeric entries of info are metrics by themselves",
    "vec_env_kwargs": "Slipstream starts the processes itself",
    "start_index": "give another seed",
    "save_replay_buffer": "the run's own checkpoints hold the replay buffer",
    "save_vecnormalize": "every policy file holds its normalization",
    "callback": "Slipstream's callbacks, objects with on_update or on_episode, take the place of one for each step",
}


def refuse(name: str, value: object) -> ArgumentError:
    """The error for an argument without an equivalent."""
    return ArgumentError(f"{name}: {brief(value)} has no equivalent in Slipstream; {NEAREST.get(name, OPTIONS)}")


def refuse_any(**arguments: object) -> None:
    """Raise for the first of these that is set."""
    for name, value in arguments.items():
        if value:
            raise refuse(name, value)
