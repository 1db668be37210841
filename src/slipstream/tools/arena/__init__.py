"""Games between trained policies, programs and people: `slipstream arena` and `slipstream play`."""
