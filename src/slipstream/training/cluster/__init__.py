"""Workers on other machines, with Ray: each node has a copy of the parameter store, and a process that syncs it."""
