"""The sleep of a session's thread."""

import contextlib
import math
import threading

from ._clock import now


class Alarm:
    """Lets one thread sleep, and others shorten that. threading.Event would deadlock if a finalizer set it during another set."""

    def __init__(self) -> None:
        self._until = math.inf  # while the thread is awake, it may already have missed the news
        self._requested = 0.0
        self._signal = threading.Lock()
        self._signal.acquire()

    def wake_by(self, moment: float) -> None:
        if moment < self._until:
            self._requested = moment
            with contextlib.suppress(RuntimeError):  # it is already signalled
                self._signal.release()

    def sleep_until(self, moment: float) -> None:
        """May return early."""
        # The last request stands even if its hold has ended. Otherwise each of a series of short holds would wake the thread.
        requested = self._requested
        self._until = min(moment, requested) if requested > now() else moment
        self._signal.acquire(timeout=max(self._until - now(), 0))
        self._until = math.inf
