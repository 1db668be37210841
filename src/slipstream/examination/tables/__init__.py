"""Decides from sampled steps whether the rows of an observation are interchangeable."""
