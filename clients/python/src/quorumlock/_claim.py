"""One wait for a lock, and the hold that it becomes."""

import contextlib
import math
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from ._clock import now, sleep
from ._errors import HeldError, LostError, QuorumlockError
from ._lease import Lease
from ._protocol import Json
from ._threads import try_start
from ._transport import CALL_TIMEOUT, FAILOVER_TIME, Answer, Hedge

if TYPE_CHECKING:
    from ._session import Session

SESSION_ENDED = "the cluster no longer has the session: it expired, an operator closed it, or the cluster was re-created"
FORCED_OUT = "an operator released it by force"
PAUSE = 0.02  # before asking again after an answer that was of no use
MAX_WAIT = 3600.0  # each repeat of Acquire counts anew


class NumberedClaim:
    def __init__(self, session: "Session", request: Json, number: int) -> None:
        self.name: str = request["name"]
        self.number = number
        self.in_use = False
        self.orphaned = False  # no block can release it any more
        self.unreleased = False  # it was given up, but no thread could be started for its release
        self.fast_lease: Lease | None = None
        self._fast = self.name.startswith("fast/")
        self._session = session
        self._transport = session.transport
        self._request = {**request, "session_id": session.id, "number": number}
        self._token = ""
        self._cause = ""

    def end(self, cause: str) -> None:
        self._cause = self._cause or cause
        if self.fast_lease:
            self.fast_lease.end(cause)

    def loss(self) -> str:
        """Returns why the claim is over, or an empty string."""
        return self._cause or self._session.lease.loss() or (self.fast_lease.loss() if self.fast_lease else "")

    def _ask(self, until: float, deadline: float, check: Callable[[], None], hedge: Hedge | None = None) -> Answer:
        def request() -> Json:
            check()
            if cause := self.loss():
                raise LostError(cause)
            return {**self._request, "wait_ms": math.ceil(min(max(until - now(), 0), MAX_WAIT) * 1000)}

        longest_wait = self._session.lease.length / 0.7 / 4  # a quarter of the TTL
        answer = self._transport.call("Acquire", request, deadline, self._session.patience, ("SESSION", "CLAIM_ENDED"), longest_wait, hedge)
        self._notice(answer)
        return answer

    def _notice(self, answer: Answer) -> None:
        if answer.reason == "SESSION" and self._fast:  # perhaps only the session in the slot has ended
            self._session.lease.renew_soon()
        elif answer.reason == "SESSION":
            self._session.lease.end(SESSION_ENDED)

    def acquire(self, until: float, deadline: float, check: Callable[[], None]) -> Json:
        """Returns the grant. After LostError the caller may ask again, with a new claim."""
        while True:
            answer = self._ask(until, deadline, check)
            grant = answer.body
            if grant.get("waiting"):
                continue
            if not grant.get("granted"):
                self._session.forget(self)
                if answer.reason or now() < until:
                    sleep(PAUSE)
                    raise LostError("the wait has ended")
                holder, waiters = grant.get("holder", ""), grant.get("waiters", 0)
                state = f"held by {holder!r}" if holder else "not free: a lock delay or an earlier waiter comes first"
                raise HeldError(f"lock {self.name!r} is {state}", holder, waiters)
            if self._fast:
                lease = Lease(answer, self._transport.pid, self._renew)
                if lease.expires - now() <= lease.length / 2:
                    sleep(PAUSE)
                    continue  # too little is left for a renewal with failover
                self._token, self.fast_lease = grant["token"], lease
                self._session.alarm.wake_by(lease.due)
            self.in_use = True  # before the check: Session.close ends the lease first, and then reads this
            if cause := self.loss():
                raise LostError(cause)
            return grant

    def _renew(self, deadline: float, hedge: Hedge) -> Answer:
        answer = self._ask(0, deadline, lambda: None, hedge)
        if not answer.body.get("granted") or answer.body["token"] != self._token:
            raise LostError(self.loss() or f"its fast-tier slot was lost, or {FORCED_OUT}")
        return answer

    def leave(self) -> str:
        """Ends the hold. Returns why it had been lost, or an empty string."""
        cause, lease, fast_lease = self.loss(), self._session.lease, self.fast_lease
        self.end("its block was left")
        if fast_lease and fast_lease.expires < lease.expires:
            lease = fast_lease
        if now() >= lease.expires:  # the hold expires too, so that its lock delay applies
            lease.end("the lease ran out")
            self._session.must_expire = True
            self._session.forget(self)
            return cause or "the lease ran out"
        try:
            answer = self._release(FAILOVER_TIME)
        except BaseException as error:
            self.abandon()
            if not isinstance(error, QuorumlockError):
                raise
            return cause
        if answer.reason and not answer.repeated:
            return cause or (SESSION_ENDED if answer.reason == "SESSION" else f"the cluster no longer had the hold: perhaps {FORCED_OUT}")
        return cause

    def _release(self, timeout: float) -> Answer:
        begun = now()

        def request() -> Json:
            if now() - begun > FAILOVER_TIME:  # the claim expires with its session
                self._session.lease.check()
            return {"session_id": self._session.id, "name": self.name, "number": self.number}

        answer = self._transport.call("Release", request, begun + timeout, self._session.patience, ("SESSION", "NOT_HELD", "INVALID"))
        self._notice(answer)
        self._session.forget(self)
        return answer

    def abandon(self) -> threading.Thread | None:
        """Releases a claim that no block uses, in the background. It would last as long as the session."""

        def run() -> None:
            while not self.try_release(CALL_TIMEOUT) and not self._session.lease.loss():
                sleep(0.1)

        self.end("it was given up")
        self.in_use = self.orphaned = False
        thread = None
        try:
            thread = try_start("release", run)
        finally:  # also if a signal handler raises
            self.unreleased = thread is None
        return thread

    def try_release(self, timeout: float) -> bool:
        with contextlib.suppress(QuorumlockError):
            self._release(timeout)
            return True
        return False
