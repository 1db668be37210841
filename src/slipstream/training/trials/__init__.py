"""Trains several runs for one command: in threads of this process, on Ray nodes, or in fresh processes."""
