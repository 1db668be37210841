"""On PYTHONPATH, this gives every process the simulated GPU that $SIMULATED_GPU names, once it has imported torch."""

import importlib.machinery
import os
import sys


class TorchFinder(importlib.machinery.PathFinder):
    @classmethod
    def find_spec(cls, name, path=None, target=None):
        if name != "torch" or not os.environ.get("SIMULATED_GPU"):
            return None
        spec = super().find_spec(name, path, target)
        execute = spec.loader.exec_module

        def execute_and_simulate(module):
            execute(module)
            importlib.import_module("simulated_gpu").SimulatedGpu(os.environ["SIMULATED_GPU"]).install(setattr)

        spec.loader.exec_module = execute_and_simulate
        return spec


sys.meta_path.insert(0, TorchFinder)
