"""The released place of names that users' copies of an algorithm import."""

from slipstream.planning.derivation import FEW_STEPS as FEW_STEPS
from slipstream.planning.derivation import REFERENCE_WORKERS as REFERENCE_WORKERS
from slipstream.planning.derivation import VERY_FEW_STEPS as VERY_FEW_STEPS
from slipstream.planning.derivation import Derived as Derived
from slipstream.planning.derivation import Options as Options
from slipstream.planning.derivation import adapt_to_few_steps as adapt_to_few_steps
from slipstream.planning.derivation import count_reference_workers as count_reference_workers
from slipstream.planning.derivation import derive_off_policy as derive_off_policy
from slipstream.planning.derivation import derive_relabelling as derive_relabelling
from slipstream.planning.derivation import derive_short_rollouts as derive_short_rollouts
from slipstream.planning.derivation import get_step_budget as get_step_budget
from slipstream.planning.derivation import has_few_steps as has_few_steps
from slipstream.planning.derivation import round_to_power_of_two as round_to_power_of_two
from slipstream.planning.derivation import starts_from_weights as starts_from_weights
