"""One page that shows a run, and the same page live: `slipstream report` and `slipstream dashboard`."""
