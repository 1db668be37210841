"""An environment that stays open from one job of its process to the next; see the option `keep_open`."""

from __future__ import annotations

import warnings
from collections.abc import Callable
from typing import Any

from slipstream.envs.core.instances import is_instance, unwrap_environment


class KeptEnvironment:
    """Defers the closing of this process's environment, once it is `enabled`."""

    def __init__(self) -> None:
        self.enabled = self.is_idle = False
        self.env: Any = None

    def acquire(self, construct: Callable[[], Any]) -> Any:
        """Return the idle environment, or else a new one."""
        if self.is_idle:
            self.is_idle = False
            return self.env
        env = construct()
        if self.enabled and is_instance(env):
            self.env = env
        return env

    def retain(self, env: object) -> bool:
        """Take back an environment that is out of use; return False if it is not the kept one."""
        if self.env is None or unwrap_environment(env) is not unwrap_environment(self.env):
            return False
        self.is_idle = True
        return True

    def close(self) -> None:
        """Close the environment if it is idle, so that the next one is new."""
        env, was_idle, self.env, self.is_idle = self.env, self.is_idle, None, False
        try:
            if was_idle:
                env.close()
        except Exception as error:
            warnings.warn(f"closing the environment: {error}", stacklevel=1)


KEPT = KeptEnvironment()
