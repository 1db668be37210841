"""The planner: pure functions from a request, the facts of an environment and a machine to the options of a run."""
