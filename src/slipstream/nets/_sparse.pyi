import numpy as np
from numpy.typing import NDArray

def product(
    a: NDArray[np.float32],
    b: NDArray[np.float32],
    out: NDArray[np.float32],
    *,
    bias: NDArray[np.float32] = ...,
    times: NDArray[np.float32] = ...,
    relu: bool = False,
    gate: NDArray[np.float32] = ...,
    flip: NDArray[np.float32] = ...,
) -> NDArray[np.float32]:
    """Fill `out` with `a @ b` and return it, in a time that falls with the zeros of `a`.

    Args:
        a: `[M, K]`.
        b: `[K, N]`.
        out: `[M, N]`; shares no memory with the others.
        bias: `[N]`, added to each row.
        times: `[M]`, how many times to each; else once.
        relu: then what is negative becomes 0.
        gate: `[M, N]`, lying row by row: then the result becomes 0 where this is 0 or less.
        flip: `[N]`; in the columns where it is not 0, the result becomes 0 where `gate` is positive instead.
    """
