"""The commit, and the kernels, which are left out where they cannot be built. All else is in pyproject.toml."""

import os
import runpy
import shutil
import subprocess
import sys
import sysconfig
from glob import glob
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

SOURCE = "src/slipstream/nets/kernels/c"
# No option changes a result: contraction would fuse other operations on other CPUs, and the last two only let loops
# with square roots and comparisons be vectorized.
FLAGS = ["-O3", "-g0", "-ffp-contract=off", "-fno-math-errno", "-fno-trapping-math"]
# The folder of the python.exe to build for. The variable lets MinGW build a wheel on Linux.
WINDOWS_PYTHON = sys.base_prefix if sys.platform == "win32" else os.environ.get("SLIPSTREAM_WINDOWS_PYTHON")
FREE_THREADED = bool(sysconfig.get_config_var("Py_GIL_DISABLED"))  # such a Python loads no abi3 module


def write_commit(package: Path) -> None:
    """Tell a copy of the package which commit it is of."""
    version = runpy.run_path("src/slipstream/version.py")
    (package / version["COMMIT_FILE"]).write_text(version["find_commit"](), encoding="ascii")


class BuildWithCommit(build_py):
    """An editable installation asks git instead."""

    def run(self) -> None:
        super().run()
        if not self.editable_mode:
            write_commit(Path(self.build_lib, "slipstream"))


class SourceWithCommit(sdist):
    """A wheel that is built from it has no repository to ask."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        super().make_release_tree(base_dir, files)
        write_commit(Path(base_dir, "src", "slipstream"))


class BuildForWindows(build_ext):
    """Builds with MinGW's GCC or Clang, because MSVC lacks the vector types of the kernels."""

    def get_ext_filename(self, fullname: str) -> str:
        return os.path.join(*fullname.split(".")) + ".pyd"

    def run(self) -> None:
        compiler = os.environ.get("CC") or shutil.which("gcc") or "clang"
        # GCC does not align the stack for AVX on Windows (its bug 54412).
        flags = FLAGS if "clang" in compiler else [*FLAGS, "-Wa,-muse-unaligned-vector-move"]
        python = [f"-I{WINDOWS_PYTHON}/include", "-DMS_WIN64", f"-L{WINDOWS_PYTHON}/libs"]
        if FREE_THREADED:
            python += ["-DPy_GIL_DISABLED=1", f"{WINDOWS_PYTHON}/libs/python3{sys.version_info.minor}t.lib"]
        else:
            python.append(f"{WINDOWS_PYTHON}/libs/python3.lib")
        target = self.get_ext_fullpath(kernels.name)
        os.makedirs(os.path.dirname(target), exist_ok=True)
        try:
            subprocess.run(
                [compiler, "-shared", "-static", *flags, *kernels.sources, *python, "-o", target], check=True
            )
        except (OSError, subprocess.CalledProcessError) as error:
            self.warn(f"the kernels are not built: {error}")


kernels = Extension(
    "slipstream.nets.kernels._native",
    sorted(glob(f"{SOURCE}/*.c")),
    depends=sorted(glob(f"{SOURCE}/*.h")),
    extra_compile_args=FLAGS,
    libraries=["m"],
    optional=True,
    py_limited_api=not FREE_THREADED,
)
setup(
    ext_modules=[kernels],
    cmdclass={
        "build_py": BuildWithCommit,
        "sdist": SourceWithCommit,
        "build_ext": BuildForWindows if WINDOWS_PYTHON else build_ext,
    },
    options={} if FREE_THREADED else {"bdist_wheel": {"py_limited_api": "cp311"}},
)
