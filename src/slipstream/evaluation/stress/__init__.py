"""Tests of a policy and the user's controller on a perturbed plant."""
