"""The clock that leases are counted on."""

import functools
import importlib.machinery
import importlib.util
import sys
import threading
from collections.abc import Callable

# mock and freezegun replace functions of the time module, perhaps before this import. They cannot reach a private instance of it.
_spec = importlib.machinery.ModuleSpec("time", importlib.machinery.BuiltinImporter)  # type: ignore[arg-type,unused-ignore]
_time = importlib.util.module_from_spec(_spec)
importlib.machinery.BuiltinImporter.exec_module(_time)

_read: Callable[[], float]
if sys.platform == "linux":
    _read = functools.partial(_time.clock_gettime, _time.CLOCK_BOOTTIME)
elif sys.platform == "darwin":
    _read = functools.partial(_time.clock_gettime, _time.CLOCK_MONOTONIC)
else:
    _read = _time.monotonic


def now() -> float:
    """Returns seconds, including suspend. On Linux and macOS, time.monotonic leaves that out."""
    return _read()


def sleep(seconds: float) -> None:
    """Unlike time.sleep, which tests often replace, this always waits. It yields to other greenlets under gevent."""
    threading.Event().wait(seconds)
