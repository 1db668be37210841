"""Compiles a C header into a program that answers over pipes, to verify it.

The header is included as users include it. No library is loaded, so its folder can be removed on Windows too.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import tempfile
import weakref
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import numpy as np

from slipstream.errors import ConfigError, RunFailed, format_one_line
from slipstream.exporting.c_header import has_double_observations
from slipstream.policies.standalone import Standalone
from slipstream.rollout import Array
from slipstream.system.desktop import find_c_compiler

DRIVER = """#include <stdio.h>
#include "policy.h"

static $_input observation[$__OBSERVATIONS];
static unsigned char mask[$__CHOICES + 1];
static float state[$__STATE + 1], parameters[$__PARAMETERS];
static $_action action[$__ACTIONS];

int main(void) {
    double x;
    long i;
    for (;;) {
        for (i = 0; i < $__OBSERVATIONS + $__CHOICES + $__STATE; i++) {
            if (scanf("%lf", &x) != 1) return 0;
            if (i < $__OBSERVATIONS) observation[i] = ($_input)x;
            else if (i < $__OBSERVATIONS + $__CHOICES) mask[i - $__OBSERVATIONS] = x != 0;
            else state[i - $__OBSERVATIONS - $__CHOICES] = (float)x;
        }
        $_step(observation, mask, state, parameters, action);
        for (i = 0; i < $__PARAMETERS; i++) printf("%.9g ", parameters[i]);
        for (i = 0; i < $__ACTIONS; i++) printf("%.17g ", (double)action[i]);
        for (i = 0; i < $__STATE; i++) printf("%.9g ", state[i]);
        printf("\\n");
        fflush(stdout);
    }
}
"""


class CompiledHeader:
    """A function of the exported inputs. Its process ends with it."""

    def __init__(self, path: Path, standalone: Standalone) -> None:
        """Raises ConfigError if there is no C compiler, and RunFailed if the header does not compile."""
        self.standalone = standalone
        with ExitStack() as cleanup:
            place = Path(cleanup.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
            program = _compile_driver(path, place)
            try:
                process = subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            except OSError as error:
                raise ConfigError(
                    f"format: c is verified by running it, and the compiled program cannot run ({error.strerror}); "
                    "set CC to a compiler for this machine"
                ) from None
            self.process = cleanup.enter_context(process)
            weakref.finalize(self, cleanup.pop_all().close)

    def __call__(self, arrays: Sequence[Array]) -> Sequence[Array]:
        """Return the parameters, the actions and any state of a batch."""
        s = self.standalone
        given = dict(zip((each.name for each in s.inputs), arrays, strict=True))
        rows = len(arrays[0])
        parts = [array.reshape(rows, -1) for name, array in given.items() if name.startswith("observation")]
        obs = np.concatenate(parts, 1, dtype=np.float64 if has_double_observations(s) else np.float32, casting="unsafe")
        mask = given.get("mask", np.ones((rows, s.head.choices)))
        state = np.where(given["starts"][:, None], 0, given["state"]) if s.memory else np.zeros((rows, 0))
        answers = np.array([self._ask(row) for row in np.hstack([obs, mask, state], dtype=np.float64)])
        end = answers.shape[1] - s.state_size
        parameters, action, state = np.split(answers, [end - len(s.head.sizes), end], 1)
        action = action.astype(s.action_space.dtype).reshape(rows, *s.action_space.shape)
        return [parameters.astype(np.float32), action, *([state.astype(np.float32)] if s.memory else [])]

    def _ask(self, numbers: Array) -> Array:
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        print(*numbers.tolist(), file=self.process.stdin, flush=True)
        if not (line := self.process.stdout.readline()):
            raise RunFailed(f"the compiled header has ended with code {self.process.wait()}; no file was written")
        return np.array(line.split(), np.float64)


def _compile_driver(header: Path, place: Path) -> Path:
    name = re.findall(r"int (\w+)_step\(", header.read_text(encoding="ascii"))[0]
    shutil.copyfile(header, place / "policy.h")
    (place / "driver.c").write_text(DRIVER.replace("$__", f"{name.upper()}_").replace("$_", f"{name}_"), "ascii")
    compiler = find_c_compiler()
    program = place / "driver.exe"
    command = [*compiler, "-std=c99", "-O1", str(place / "driver.c"), "-o", str(program)]
    try:
        done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    except OSError:
        raise ConfigError(f"format: c is verified by compiling it, and there is no {compiler[0]}; set CC") from None
    if done.returncode:
        raise RunFailed(
            f"{compiler[0]} does not compile the header; no file was written: {format_one_line(done.stderr)}"
        )
    return program
