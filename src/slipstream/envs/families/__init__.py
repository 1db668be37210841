"""One module or folder for each family of environments; `envs/registry.py` chooses among them."""
