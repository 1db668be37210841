"""The gradients of the built-in algorithms in compiled kernels. Each algorithm's `loss` defines them."""

from __future__ import annotations

from dataclasses import replace

from slipstream.algos.compiled import policy_gradient, ppo, q_learning, sac, td3, tqc
from slipstream.config.contracts import Algorithm

GRADIENTS = {
    "a3c": policy_gradient.differentiate_a3c,
    "impala": policy_gradient.differentiate_impala,
    "ppo": ppo.differentiate,
    "appo": ppo.differentiate,
    "dqn": q_learning.differentiate_dqn,
    "nstep_q": q_learning.differentiate_nstep_q,
    "sac": sac.differentiate,
    "td3": td3.differentiate,
    "tqc": tqc.differentiate,
}


def get_compiled_algorithm(algorithm: Algorithm) -> Algorithm:
    """A built-in algorithm whose `prepare`, `minibatch` and `differentiate` take a compiled network."""
    if algorithm.prepare is not None:
        prepare = ppo.prepare_off_policy if algorithm.SPLIT else ppo.prepare
        algorithm = replace(algorithm, prepare=prepare, minibatch=ppo.minibatch)
    return replace(algorithm, differentiate=GRADIENTS[algorithm.name])  # type: ignore[arg-type]
