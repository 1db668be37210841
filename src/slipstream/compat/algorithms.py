"""What the files of `algos/` offered in versions 0.1 to 0.3: each `differentiate`, and the former names of helpers."""

from __future__ import annotations

from collections.abc import Callable

from slipstream.algos import _minibatches, impala, ppo, sac
from slipstream.algos.compiled import q_learning
from slipstream.compat import actor_critic_gradients, policy_gradients

GRADIENTS: dict[str, Callable[..., dict[str, float]]] = {
    "a3c": policy_gradients.differentiate_a3c,
    "impala": policy_gradients.differentiate_impala,
    "ppo": policy_gradients.differentiate_ppo,
    "appo": policy_gradients.differentiate_ppo,
    "dqn": q_learning.differentiate_dqn,
    "nstep_q": q_learning.differentiate_nstep_q,
    "sac": actor_critic_gradients.differentiate_sac,
    "td3": actor_critic_gradients.differentiate_td3,
    "tqc": actor_critic_gradients.differentiate_tqc,
}
NAMES = {
    "differentiate_with": actor_critic_gradients.differentiate_with,
    "draw": actor_critic_gradients.draw,
    "quantile_huber": actor_critic_gradients.quantile_huber,
    "standardized": policy_gradients.standardized,
    "divided": _minibatches.into_minibatches,
    "penalized": _minibatches.add_magnet_penalty,
    "WHOLE": _minibatches.WHOLE,
    "evaluated": ppo.log_probs_and_values,
    "possible": sac.clip_to_value_range,
    "wanted_entropy": sac.target_entropy,
    "apart": impala.approximate_kl,
}
