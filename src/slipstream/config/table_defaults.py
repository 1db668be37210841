"""The released place of names that users' copies of an algorithm import."""

from slipstream.planning.table_defaults import uses_tables as uses_tables
