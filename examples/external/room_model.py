"""A heated room, in the place of your Simulink or Modelica model:  pythonfmu build -f room_model.py"""

from pythonfmu import Fmi2Causality, Fmi2Slave, Real


class Room(Fmi2Slave):
    def __init__(self, **arguments):
        super().__init__(**arguments)
        self.power, self.outside, self.temperature = 0.0, 5.0, 15.0
        self.register_variable(Real("power", causality=Fmi2Causality.input))
        self.register_variable(Real("outside", causality=Fmi2Causality.input))
        self.register_variable(Real("temperature", causality=Fmi2Causality.output))

    def do_step(self, current_time, step_size):
        self.temperature += step_size * (self.power - 100 * (self.temperature - self.outside)) / 4e5
        return True
