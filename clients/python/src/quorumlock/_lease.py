"""Leases and their renewal. docs/design/clients.md has the safety argument."""

import threading
from collections.abc import Callable

from ._clock import now
from ._errors import LostError, QuorumlockError
from ._transport import Answer, Hedge

POLL = 0.5  # timeouts stop during suspend, so no wait for a moment of the clock is longer


class Lease:
    """For how long a session or a fast lock may be relied on. Once it is over, no renewal revives it."""

    def __init__(self, answer: Answer) -> None:
        self.expires = 0.0
        self._cause = ""
        self._failure = ""  # of the renewal under way
        self._ended = threading.Event()
        self._mutex = threading.Lock()  # answers may arrive together
        self._due = 0.0
        self._extend(answer)

    def _extend(self, answer: Answer) -> None:
        with self._mutex:
            self.length: float = answer.body.get("lease_ms", 0) / 1000
            self.expires = max(self.expires, answer.sent + self.length)
            self._due = max(self._due, answer.sent + self.length / 3)
            self._failure = ""

    def renew_soon(self) -> None:
        self._due = 0.0

    def end(self, cause: str) -> None:
        if not self._cause:
            self._cause = cause
            self._ended.set()

    def loss(self) -> str:
        """Returns why the lease is over, or an empty string."""
        if now() >= self.expires:
            self.end(f"the lease ran out ({self._failure or 'no renewal was answered in time, or the process was paused'})")
        return self._cause

    def check(self) -> None:
        if cause := self.loss():
            raise LostError(cause)

    def keep(self, renew: Callable[[Hedge], Answer]) -> None:
        """Renews in the background until the lease is over. renew raises LostError to end it.

        A slow replica cannot be told from a frozen one, so a late renewal stays open while another begins elsewhere.
        """
        pending: list[int] = []

        def attempt(interval: float) -> None:
            try:
                answer = renew(Hedge(now() + interval, pending))
                self.check()
                self._extend(answer)
            except LostError as error:
                self.end(str(error))
            except QuorumlockError as error:
                self._failure = str(error)

        def run() -> None:
            earliest = 0.0
            while not self.loss():
                if (pause := max(self._due, earliest) - now()) > 0:
                    self._ended.wait(min(pause, POLL))
                    continue
                interval = max(self.length / 8, 0.02)
                earliest = now() + interval
                try:
                    threading.Thread(target=attempt, args=(interval,), name="quorumlock renewal", daemon=True).start()
                except RuntimeError:  # the process is at its limit of threads
                    attempt(interval)

        threading.Thread(target=run, name="quorumlock lease", daemon=True).start()
