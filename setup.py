"""The compiled kernels; all else is in pyproject.toml. Where they cannot be built, Slipstream goes without them."""

from glob import glob

from setuptools import Extension, setup

SOURCE = "src/slipstream/nets/kernels/c"
# No option changes a result: contraction would fuse other operations on other CPUs, and the last two only let loops
# with square roots and comparisons be vectorized.
FLAGS = ["-O3", "-g0", "-ffp-contract=off", "-fno-math-errno", "-fno-trapping-math"]

kernels = Extension(
    "slipstream.nets.kernels._native",
    sorted(glob(f"{SOURCE}/*.c")),
    depends=sorted(glob(f"{SOURCE}/*.h")),
    extra_compile_args=FLAGS,
    libraries=["m"],
    optional=True,
    py_limited_api=True,
)
setup(ext_modules=[kernels], options={"bdist_wheel": {"py_limited_api": "cp311"}})
