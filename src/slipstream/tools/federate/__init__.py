"""`slipstream federate`: federated learning, in which devices train one policy and keep their data."""
