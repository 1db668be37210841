"""The commands' positional arguments, with their names in the help."""

from typing import Annotated

import tyro

RunPath = Annotated[tyro.conf.Positional[str], tyro.conf.arg(metavar="RUN")]
EnvName = Annotated[tyro.conf.Positional[str], tyro.conf.arg(metavar="ENV")]
OptionalEnvName = Annotated[tyro.conf.Positional[str], tyro.conf.arg(metavar="[ENV]")]
