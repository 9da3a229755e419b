"""The clock that leases are counted on."""

import sys
import time


def now() -> float:
    """Returns seconds, including suspend. On Linux and macOS, time.monotonic leaves that out."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()
