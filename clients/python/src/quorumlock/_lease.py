"""Leases and their renewal. docs/design/clients.md has the safety argument."""

import math
import os
import threading
from collections.abc import Callable

from ._clock import now
from ._errors import LostError, QuorumlockError
from ._socket import INHERITED
from ._threads import try_start
from ._transport import Answer, Hedge


class Lease:
    """For how long a session or a fast lock may be relied on, by the process with the given pid. Once it is over, no renewal revives it.

    renew takes a deadline, and raises LostError to end the lease.
    """

    def __init__(self, answer: Answer, pid: int, renew: Callable[[float, Hedge], Answer]) -> None:
        self.expires = 0.0
        self.due = 0.0  # of the next renewal
        self._pid = pid
        self._renew = renew
        self._cause = ""
        self._failure = ""  # of the renewal under way
        self._last_reading = answer.sent
        self._next_hedge = 0.0
        self._pending: list[int] = []
        self._mutex = threading.Lock()  # answers may arrive together
        self._extend(answer)

    def _extend(self, answer: Answer) -> None:
        with self._mutex:
            self.length: float = answer.body["lease_ms"] / 1000
            self.expires = max(self.expires, answer.sent + self.length)
            self.due = max(self.due, answer.sent + self.length / 3)
            self._failure = ""

    def renew_soon(self) -> None:
        self.due = 0.0

    def end(self, cause: str) -> None:
        self._cause = self._cause or cause

    def loss(self) -> str:
        """Returns why the lease is over, or an empty string."""
        earlier = self._last_reading  # before the clock is read, since other threads store later readings
        reading = self._last_reading = now()
        if os.getpid() != self._pid:
            return INHERITED
        if reading < earlier:
            self.end("the clock went back")
        elif reading >= self.expires:
            self.end(f"the lease ran out ({self._failure or 'no renewal was answered in time, or the process was paused'})")
        return self._cause

    def check(self) -> None:
        if cause := self.loss():
            raise LostError(cause)

    def renew_if_due(self) -> float:
        """Renews in the background, and returns when to call this again.

        A slow replica cannot be told from a frozen one, so a late renewal stays open while another begins elsewhere.
        """
        if self.loss():
            return math.inf
        if now() >= max(self.due, self._next_hedge):
            interval = max(self.length / 8, 0.02)
            self._next_hedge = now() + interval
            if not try_start("renewal", lambda: self._attempt(self.expires, interval)):
                self._attempt(min(now() + 2 * interval, self.expires), interval)  # no other attempt can begin meanwhile
        return max(self.due, self._next_hedge)

    def _attempt(self, deadline: float, interval: float) -> None:
        try:
            answer = self._renew(deadline, Hedge(now() + interval, self._pending))
            self.check()
            self._extend(answer)
        except LostError as error:
            self.end(str(error))
        except QuorumlockError as error:
            self._failure = str(error)
