"""Simulators that step a batch in one call, adapted to Gymnasium's vector interface, which `Native` reads."""
