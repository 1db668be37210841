"""`slipstream search`: hyperparameter tuning."""
