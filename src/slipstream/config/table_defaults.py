"""The released place of names that users' copies of an algorithm import."""

from slipstream.planning.decisions.conditions import uses_tables as uses_tables
