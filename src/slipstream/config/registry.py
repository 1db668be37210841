"""The registry of algorithms, update rules, replay buffer samplers and compressors, built-in and custom.

A name is a built-in one (a file in its package), a path (`./myalgo.py`), a module (`mypackage.myalgo`), or an entry
point in the group `slipstream.algorithms`, `slipstream.rules`, `slipstream.samplers` or `slipstream.compressions`. Each
must implement its interface (contracts.py).
"""

from __future__ import annotations

import functools
import importlib
import importlib.util
import os
import re
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from hashlib import blake2b
from pathlib import Path
from types import ModuleType
from typing import Any

from slipstream import plugins
from slipstream.config.contracts import Algorithm, Compression, Contract, ReplaySampler, UpdateRule
from slipstream.config.declarations import read_declarations
from slipstream.config.spelling.other_algorithms import explain_missing_algorithm
from slipstream.config.user_code.pinned_sources import read_code
from slipstream.config.user_code.script import SCRIPT_MODULES
from slipstream.config.values import Json, match_name
from slipstream.errors import USER_ERRORS, ConfigError, convert_exit, unknown


@dataclass(frozen=True)
class ComponentKind:
    """A kind of component that is chosen by name."""

    what: str  # its group of plug-ins; that of entry points is slipstream.{what}
    title: str
    contract: type[Contract]
    example: str  # a file of the user's

    @property
    def folder(self) -> Path:
        """The folder of the built-in ones, one file each."""
        return plugins.locate_folder(self.what)


KINDS = {  # by the option that chooses one
    "algorithm": ComponentKind("algorithms", "algorithms", Algorithm, "myalgo.py"),
    "update": ComponentKind("rules", "update rules", UpdateRule, "myrule.py"),
    "replay.kind": ComponentKind("samplers", "samplers of replay", ReplaySampler, "mysampler.py"),
    "compress": ComponentKind("compressions", "compressions", Compression, "mycompression.py"),
}


def find_algorithm(name: str) -> Algorithm:
    """Find an algorithm by its name.

    Raises:
        ConfigError: there is none, or it lacks something.
    """
    algorithm: Algorithm = _find_component("algorithm", name)
    return algorithm


def normalize_component(option: str, spec: str) -> str:
    """Spell a built-in or installed component as it is registered, also in a spec such as `TopK:0.01,INT8`."""
    built_in = [*list_built_in_names(option), "a2c"] if option == "algorithm" else list_built_in_names(option)
    head, comma, options = spec.partition(",")
    name, colon, argument = head.partition(":")
    if name not in built_in:
        name = match_name(name, [*built_in, *list_entry_points(option)])
    if comma and name in built_in:  # an option has a value, or names a further component
        pieces = [piece.strip() for piece in options.split(",")]
        options = ",".join(piece.lower() if "=" in piece else normalize_component(option, piece) for piece in pieces)
    return name + colon + argument + comma + options


def get_defaults_name(name: str) -> str:
    """The name under which an algorithm's defaults are looked up; raises as `find_algorithm`."""
    if name in list_built_in_names("algorithm") or not (original := find_algorithm(name).DEFAULTS_OF):
        return name
    if original not in list_built_in_names("algorithm"):
        raise ConfigError(str(unknown(f"algorithm: {name}: DEFAULTS_OF", original, list_built_in_names("algorithm"))))
    theirs, own = ({field.name for field in fields(get_hyperparameter_class(each))} for each in (original, name))
    declared = read_declarations(get_hyperparameter_class(original))
    recent = {option for option, declaration in declared.items() if declaration.recent}
    return original if theirs - recent <= own else name


def expand_a2c(options: Mapping[str, Any]) -> Json:
    """The options with `a2c` expanded to a3c under the rule sync.

    Raises:
        ConfigError: another rule is given.
    """
    if options.get("algorithm") != "a2c":
        return dict(options)
    update = options.get("update", "sync")
    if update != "sync":
        raise ConfigError(f"update: {update!r} is incompatible with a2c, which is a3c under sync; take a3c")
    return {**options, "algorithm": "a3c", "update": "sync"}


def get_hyperparameter_class(name: str) -> type:
    """The dataclass of hyperparameters of an algorithm; raises as `find_algorithm`."""
    return find_algorithm(name).Hyperparameters


def find_rule(name: str) -> UpdateRule:
    """Find an update rule by its name; raises as `find_algorithm`."""
    rule: UpdateRule = _find_component("update", name)
    return rule


def find_sampler(name: str) -> ReplaySampler:
    """Find a sampler by its name; raises as `find_algorithm`."""
    sampler: ReplaySampler = _find_component("replay.kind", name)
    return sampler


def find_compression(name: str) -> Compression:
    """Find a compression by its name, without options; raises as `find_algorithm`."""
    compression: Compression = _find_component("compress", name)
    return compression


def parse_compression(spec: str) -> Callable[..., Any]:
    """Parse `NAME[:ARGUMENT][,OPTION...]` into a function that makes the compressor from a size and a seed.

    Raises:
        ConfigError: names the option `compress`, the value, what is allowed and the nearest valid name.
    """
    head, *options = [part.strip() for part in spec.split(",")]
    drive, rest = os.path.splitdrive(head)
    name, _, argument = rest.partition(":")
    made: Callable[..., Any] = find_compression(drive + name).parse(argument, options)
    return made


@functools.cache
def list_built_in_names(option: str) -> list[str]:
    """List the built-in names of a kind of component, which are the files of its package."""
    return sorted(f.stem for f in KINDS[option].folder.glob("*.py") if not f.stem.startswith("_"))


@functools.cache
def list_entry_points(option: str) -> dict[str, str]:
    """The entry points of installed packages: name -> `module`."""
    from importlib.metadata import entry_points  # a slow import, which built-in names do not need

    group = f"slipstream.{KINDS[option].what}"
    return {e.name: e.value for e in entry_points(group=group)}


def is_path(name: str) -> bool:
    """Whether a name is that of a file."""
    return name.endswith(".py") or os.sep in name


def make_name_absolute(name: str) -> str:
    """Make a name absolute if it is a path, as later commands may run in another directory."""
    return str(Path(name).expanduser().resolve()) if is_path(name) else name


def make_spec_absolute(spec: str) -> str:
    """Make the path in a compression spec absolute, keeping its options."""
    name, *rest = re.split(r"([:,].*)", spec, maxsplit=1)
    return make_name_absolute(name) + "".join(rest)


def shorten_name(name: str) -> str:
    """The last part of a name, for titles and directories."""
    return Path(name).stem if is_path(name) else name.rpartition(".")[2]


def get_import_name(module: ModuleType) -> str:
    """The name under which every process of a run finds a module of the user's.

    Raises:
        ConfigError: it is no file that could be imported there.
    """
    file = getattr(module, "__file__", None)
    if module.__name__ in SCRIPT_MODULES or file is None:
        raise ConfigError(
            f"algorithm: module {module.__name__!r} cannot be imported by the processes of a run; put the algorithm "
            "into a file of its own, such as myalgo.py, and import that"
        )
    module_spec = importlib.util.find_spec(module.__name__)
    is_found = module_spec is not None and module_spec.origin == file
    is_shadowed = module.__name__.lower() in ("a2c", *list_built_in_names("algorithm"))
    return module.__name__ if is_found and not is_shadowed else str(Path(file).resolve())


def _find_component(option: str, name: str) -> Any:
    if is_path(name):
        path = Path(name).expanduser().resolve()
        try:
            # edited in a notebook's life: loaded again
            return _load_component(option, name, str(path), path.stat().st_mtime_ns)
        except OSError as e:
            raise ConfigError(f"{option}: {name}: {e.strerror}") from None
    return _load_component(option, name)


# Reading a configuration imports these, so their presence does not show that the program uses them.
IMPORTED_FOR_COMPONENTS: dict[str, ModuleType | None] = {}


@functools.lru_cache(64)
def _load_component(option: str, name: str, path: str = "", changed: int = 0) -> Contract:
    kind = KINDS[option]
    before = set(sys.modules)
    if path:
        module = import_file(option, path)
    elif name in list_built_in_names(option):
        module = plugins.load_module(kind.what, name)
    else:
        module = _import(option, name, list_entry_points(option).get(name, name))
    IMPORTED_FOR_COMPONENTS.update({each: sys.modules.get(each) for each in set(sys.modules) - before})
    where = f"{option}: {name}" + (
        f" ({module.__file__})" if name not in list_built_in_names(option) and not path else ""
    )
    return kind.contract.bind_module(module, name, where)


def _import(option: str, name: str, dotted: str) -> ModuleType:
    try:
        return importlib.import_module(dotted)
    except (ImportError, ValueError) as e:  # an empty name is a ValueError
        missing = getattr(e, "name", None) or ""
        if dotted.startswith(missing):
            if option == "algorithm" and (relative := explain_missing_algorithm(name)):
                raise ConfigError(f"algorithm: {relative}") from None
            aliases = ["a2c"] if option == "algorithm" and name != "a2c" else []
            near = unknown(option, name, [*aliases, *list_built_in_names(option), *list_entry_points(option)])
            own = f" No module of yours is called {name!r} either." if "." in name else ""
            raise ConfigError(f"{near}{own} Name a custom one by its file, as in ./{KINDS[option].example}") from None
        raise ConfigError(f"{option}: {name} cannot be imported: {e}") from e


def _name_module(path: str) -> str:
    return f"{Path(path).stem}_{blake2b(path.encode(), digest_size=4).hexdigest()}"


def is_imported_by_path(module: ModuleType) -> bool:
    """Tell whether it is a result of `import_file`, which no program has a name for."""
    return module.__name__ == _name_module(vars(module).get("__file__") or "")


def find_component_module(option: str, name: str) -> ModuleType:
    """Return the module of a component of the user's; raises ConfigError if that cannot be loaded."""
    _find_component(option, name)
    return sys.modules[_name_module(str(Path(name).expanduser().resolve())) if is_path(name) else name]


def import_file(option: str, path: str) -> ModuleType:
    """Import a file by its path. Like a script, it can import the modules in its folder.

    Raises:
        ConfigError: it cannot be imported.
    """
    path = str(Path(path).expanduser().resolve())
    if not path.endswith(".py"):
        raise ConfigError(f"{option}: {path} is not a Python file (.py)")
    name = _name_module(path)
    spec = importlib.util.spec_from_file_location(name, path)
    assert spec is not None
    module = importlib.util.module_from_spec(spec)
    if (beside := str(Path(path).parent)) not in sys.path:
        sys.path.append(beside)
    sys.modules[name] = module  # dataclasses look their types up there
    try:
        # Cached bytecode would hide an edit that keeps the size and comes within a second, as a tuning script's does.
        exec(compile(read_code(path), path, "exec", dont_inherit=True), vars(module))
    except USER_ERRORS as raised:
        del sys.modules[name]
        error = convert_exit(raised)
        raise ConfigError(f"{option}: {path} cannot be imported: {type(error).__name__}: {error}") from raised
    return module
