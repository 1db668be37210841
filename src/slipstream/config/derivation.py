"""The released place of names that users' copies of an algorithm import."""

from slipstream.compat.derivations import adapt_to_few_steps as adapt_to_few_steps
from slipstream.compat.derivations import derive_off_policy as derive_off_policy
from slipstream.compat.derivations import derive_relabelling as derive_relabelling
from slipstream.compat.derivations import derive_short_rollouts as derive_short_rollouts
from slipstream.planning.decisions.conditions import FEW_STEPS as FEW_STEPS
from slipstream.planning.decisions.conditions import REFERENCE_WORKERS as REFERENCE_WORKERS
from slipstream.planning.decisions.conditions import VERY_FEW_STEPS as VERY_FEW_STEPS
from slipstream.planning.decisions.conditions import count_reference_workers as count_reference_workers
from slipstream.planning.decisions.conditions import get_step_budget as get_step_budget
from slipstream.planning.decisions.conditions import has_few_steps as has_few_steps
from slipstream.planning.decisions.conditions import round_to_power_of_two as round_to_power_of_two
from slipstream.planning.decisions.conditions import starts_from_weights as starts_from_weights
from slipstream.planning.decisions.record import Derived as Derived
from slipstream.planning.decisions.record import Options as Options
