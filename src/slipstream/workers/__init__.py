"""The loops of workers, actors, learners and servers."""
