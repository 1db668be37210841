"""Refuses a word such as `off`, which is a text in YAML, for a boolean argument. Python would take it for true."""

from __future__ import annotations

from collections.abc import Sequence

from slipstream.config.values import TRUTH
from slipstream.envs import registry
from slipstream.envs.core.layers import list_layers
from slipstream.envs.signatures import find_parameters
from slipstream.errors import ConfigError


def check_truth_words(request: registry.BatchRequest, made: Sequence[object]) -> None:
    """Check the arguments of a request and of its scenarios; raises ConfigError.

    A function may pass its `**kwargs` on, so the classes of the environments that it has `made` are asked too.
    """
    given = [request.kwargs, *(scenario.env_kwargs for scenario in request.scenarios)]
    texts = [(name, value) for each in given for name, value in each.items() if isinstance(value, str)]
    words = {name: value for name, value in texts if value.lower() in TRUTH}
    if not words:
        return
    classes = [cls for env in made[:1] for layer in list_layers(env) for cls in type(layer).__mro__]
    signatures = [find_parameters(each) or {} for each in (registry.find_factory(request.env), *classes)]
    for name, value in words.items():
        default = next((each[name].default for each in signatures if name in each), None)
        if isinstance(default, bool):
            raise ConfigError(f"env_kwargs: {name}: {value!r} is a text, and not a boolean; write true or false")
