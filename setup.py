"""The one compiled module; all else is in pyproject.toml. Where it cannot be built, Slipstream goes without it."""

from setuptools import Extension, setup

sparse = Extension(
    "slipstream.nets._sparse",
    ["src/slipstream/nets/_sparse.c"],
    extra_compile_args=["-O3"],
    optional=True,
    py_limited_api=True,
)
setup(ext_modules=[sparse], options={"bdist_wheel": {"py_limited_api": "cp311"}})
