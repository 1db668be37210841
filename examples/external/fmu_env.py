"""A co-simulation FMU (FMI 2) as a Gymnasium environment, through FMPy:  python fmu_env.py Room.fmu

Copy this file, and change the constants, the spaces, `reset` and `step` to fit your model.
"""

import contextlib
import os
import sys
import tempfile
import threading
import warnings

import fmpy
import gymnasium as gym
import numpy as np
from fmpy.fmi1 import FMICallException
from fmpy.fmi2 import fmi2Fatal

import slipstream as ss

UNITS = {"power": "W", "outside": "degC", "temperature": "degC"}  # of each variable that the environment uses
OBSERVED = ["temperature", "outside"]  # local variables can be read too
SECONDS = 600.0  # between two actions
STEPS = 36
SUBSTEPS = 20  # an FMU with Euler's method makes one step of its solver in each call
TOLERANCE = 0.1  # of the solver, in the units of the observations
NEW_INSTANCES = False  # one for each episode, if `reset` is faulty; OpenModelica's FMUs crash after about 1,000
TRIP_PENALTY = 40.0  # for each step that a trip cuts off; it exceeds the error of any step, or trips would pay


class Heating(gym.Env):
    """The heater's power in watts must hold the room at 21 degrees."""

    observation_space = gym.spaces.Box(-50, 100, (2,), np.float64)
    action_space = gym.spaces.Box(0, 4_000, (1,), np.float64)

    def __init__(self, file, substeps=SUBSTEPS, parameters=None):
        self.parameters = parameters or {}
        self.plant = Plant(file, substeps, self.parameters)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.plant.restart(self.parameters | {"outside": self.np_random.uniform(-10, 15)})
        self.steps = 0
        self.obs = self.plant.read(OBSERVED)
        return self.obs, {}

    def step(self, action):
        power = np.clip(action, self.action_space.low, self.action_space.high)[0]  # an FMU ignores its own limits
        trip = self.plant.advance({"power": power}, self.steps * SECONDS)
        if trip:  # its variables are no longer valid
            warnings.warn(f"the FMU has tripped: {trip}", stacklevel=1)
            return self.obs.copy(), -TRIP_PENALTY * (STEPS - self.steps), True, False, {"trips": 1}
        self.steps += 1
        self.obs = self.plant.read(OBSERVED)
        if not self.observation_space.contains(self.obs):
            raise ValueError(f"{OBSERVED} are {self.obs}; if the FMU's solver has diverged, raise substeps")
        return self.obs, -abs(self.obs[0] - 21), False, self.steps == STEPS, {"trips": 0}

    def close(self):
        self.plant.close()


class Plant:
    """One instance of an FMU, whose variables are real numbers."""

    def __init__(self, file, substeps, parameters):
        model = fmpy.read_model_description(file)
        self.variables = {variable.name: variable for variable in model.modelVariables}
        self.substeps = substeps
        check_model(file, model)
        check_variables(self.variables, parameters)
        # Instances that share a folder share their library, and with Simulink's FMUs their state.
        self.folder = tempfile.TemporaryDirectory(prefix="fmu-", dir=os.environ.get("FMU_FOLDER"))
        fmpy.extract(file, self.folder.name)
        self.log = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115 - `close` closes it
        with contextlib.chdir("."), self.capture_output():  # FMPy stays elsewhere if the library fails to load
            self.fmu = fmpy.instantiate_fmu(self.folder.name, model, "CoSimulation")

    def restart(self, values):
        """Initialize the FMU with these values. A reset forgets the parameters too."""
        with self.capture_output():
            if NEW_INSTANCES:
                self.fmu.fmi2FreeInstance(self.fmu.component)
                self.fmu.instantiate(callbacks=self.fmu.callbacks)
            else:
                self.fmu.reset()
            self.fmu.setupExperiment(startTime=0.0)
            self.write(values)
            self.fmu.enterInitializationMode()
            self.fmu.exitInitializationMode()

    def advance(self, inputs, time):
        """Simulate one step. If the FMU discards it or fails, as at an `assert`, return its last message."""
        self.write(inputs)
        seconds = SECONDS / self.substeps
        try:
            with self.capture_output():
                for substep in range(self.substeps):
                    self.fmu.doStep(time + substep * seconds, seconds)
        except FMICallException as error:
            if error.status == fmi2Fatal:
                raise
            return error.__notes__[-1].strip().rpartition("\n")[2].lstrip("| ") or str(error)
        return ""

    def read(self, names):
        return np.array(self.fmu.getReal([self.variables[name].valueReference for name in names]))

    def write(self, values):
        self.fmu.setReal([self.variables[name].valueReference for name in values], list(values.values()))

    @contextlib.contextmanager
    def capture_output(self):
        """Keep what the FMU prints off the terminal, and add it to an exception."""
        terminal = os.dup(1)
        is_captured = threading.current_thread() is threading.main_thread()  # all threads share the descriptor
        if is_captured:
            os.dup2(self.log.fileno(), 1)
        try:
            yield
        except FMICallException as error:
            self.log.seek(0)
            error.add_note(self.log.read().decode(errors="replace"))
            raise
        finally:
            if is_captured:
                os.dup2(terminal, 1)
            os.close(terminal)
            if self.log.tell():
                self.log.seek(0)
                self.log.truncate()

    def close(self):
        if not self.log.closed:
            self.fmu.freeInstance()
            self.log.close()
            self.folder.cleanup()


def check_model(file, model):
    if model.fmiVersion != "2.0" or model.coSimulation is None:
        raise ValueError(f"{file} is no co-simulation FMU of FMI 2.0; export it as one")
    if fmpy.platform not in (platforms := fmpy.supported_platforms(file)):
        raise ValueError(f"{file} has no binary for {fmpy.platform}, only {platforms}; export it on this system")


def check_variables(variables, parameters):
    for name in [*UNITS, *parameters]:
        if name not in variables or variables[name].type != "Real":
            raise ValueError(f"the FMU has no real variable {name}; `fmpy info FILE` lists its inputs and outputs")
    for name in parameters:
        if variables[name].causality != "parameter":
            raise ValueError(f"{name} is no parameter of the FMU, but its {variables[name].causality} variable")
    for name, expected in UNITS.items():
        declared = variables[name].declaredType
        unit = variables[name].unit or (declared and declared.unit)
        if unit and unit != expected:
            raise ValueError(f"the FMU has {name} in {unit}, and this environment in {expected}")


def play_episode(env):
    """Return the observations under fixed random actions, up to a trip."""
    env.action_space.seed(0)
    observations = [env.reset(seed=0)[0]]
    for _ in range(STEPS):
        obs, _, tripped, _, _ = env.step(env.action_space.sample())
        if tripped:
            break
        observations.append(obs)
    return observations


def check_simulation(file, substeps=SUBSTEPS):
    """Repeat an episode after a reset, and with half the solver's step."""
    with Heating(file, substeps) as env:
        first = play_episode(env)
        again = play_episode(env)
    if not np.array_equal(first, again):
        raise ValueError("an episode differs after a reset; set NEW_INSTANCES, or fix the seed of the model's noise")
    with Heating(file, 2 * substeps) as env:
        finer = play_episode(env)
    error = max(np.abs(coarse - fine).max() for coarse, fine in zip(first, finer, strict=False))
    if error > TOLERANCE:
        raise ValueError(f"half the step changes an observation by {error:.2g}; raise SUBSTEPS, or export with CVODE")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:  # it also holds the folders of workers that have crashed
        os.environ["FMU_FOLDER"] = folder
        check_simulation(sys.argv[1])
        arguments = {"file": os.path.abspath(sys.argv[1])}
        run = ss.train(Heating, env_kwargs=arguments, metrics={"trips": "sum"}, total_steps=20_000)
        print(f"mean error in degrees: {-ss.evaluate(run, 10, copies=1).mean / STEPS:.2f}")
