"""The released place of names that users' copies of an algorithm import."""

from slipstream.compat.derivations import derive_long_run as derive_long_run
from slipstream.planning.decisions.long_runs import is_long_run as is_long_run
