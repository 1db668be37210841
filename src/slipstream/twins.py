"""The mark of a function whose work the compiled kernels do in most runs."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

Marked = TypeVar("Marked", bound=Callable[..., object])


def compiled_twin(place: str) -> Callable[[Marked], Marked]:
    """Declare that the code at `place`, a file of the package, repeats this function. `place` may end in `:function`.

    After an edit to the marked function's file, runs use that file and not the twin; see `nets/kernels/definitions.py`.
    """

    def mark(function: Marked) -> Marked:
        vars(function)["compiled_twin"] = place
        return function

    return mark
