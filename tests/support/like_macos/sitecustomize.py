"""On PYTHONPATH, this makes Linux look like macOS to Slipstream's code in every process.

`sys.platform` is "darwin"; /proc, /sys, /dev/shm, abstract sockets, fork and Linux's own calls are missing. Libraries
such as psutil and torch see the real system, as they bring code of their own for each.
"""

import os
import signal
import socket
import sys
import types

REAL, LIBRARY = sys.platform, os.path.dirname(os.__file__)


def ours(frame):
    """Whether the nearest caller outside the standard library is Slipstream."""
    while frame is not None:
        file = frame.f_code.co_filename
        if "site-packages" in file or not file.startswith((LIBRARY, "<frozen", __file__)):
            return f"{os.sep}slipstream{os.sep}" in file
        frame = frame.f_back
    return False


class System(types.ModuleType):
    def __getattr__(self, name):  # without it, Python 3.14 specializes lookups past the property
        raise AttributeError(name)

    @property
    def platform(self):
        return "darwin" if f"{os.sep}slipstream{os.sep}" in sys._getframe(1).f_code.co_filename else REAL


def hide(path):
    if isinstance(path, str | os.PathLike) and str(path).startswith(("/proc", "/sys", "/dev/shm")):  # noqa: SIM102
        if ours(sys._getframe()):
            raise FileNotFoundError(2, "No such file or directory", str(path))


def audit(event, arguments):
    if event in ("open", "os.listdir", "os.scandir"):
        hide(arguments[0])
    abstract = event == "socket.bind" and arguments[1][:1] in ("\0", b"\0")
    if (abstract or event == "os.fork" or (event == "ctypes.dlsym" and arguments[1] == "prctl")) and ours(
        sys._getframe()
    ):
        raise SystemError(f"{event} {arguments} is not for macOS")


def hidden(call):
    return lambda path, *more, **options: hide(path) or call(path, *more, **options)


sys.__class__ = System
sys.addaudithook(audit)
os.stat, os.statvfs = hidden(os.stat), hidden(os.statvfs)
for name in (
    "posix_fallocate",
    "posix_fadvise",
    "sched_getaffinity",
    "sched_setaffinity",
    "pidfd_open",
    "memfd_create",
):
    vars(os).pop(name, None)
if hasattr(os, "process_cpu_count"):
    os.process_cpu_count = os.cpu_count
vars(signal).pop("pidfd_send_signal", None)
del socket.SO_PEERCRED
