"""A numbered session."""

import contextlib
import itertools
import threading

from ._alarm import Alarm
from ._claim import FORCED_OUT, SESSION_ENDED, NumberedClaim
from ._clock import now, sleep
from ._errors import LostError, QuorumlockError
from ._lease import Lease
from ._protocol import Json
from ._transport import FAILOVER_TIME, Answer, Hedge, Transport

MAX_SLEEP = 0.5  # timeouts stop during suspend
MIN_SLEEP = 0.01  # so that one pass over many fast holds renews several


class Session:
    """Renews itself and its fast holds until it is lost, closed, or has been idle for a lease."""

    def __init__(self, transport: Transport, opened: Answer) -> None:
        self.transport = transport
        self.id: str = opened.body["session_id"]
        self.lease = Lease(opened, transport.pid, self._renew)
        self.alarm = Alarm()
        self.must_expire = False  # closing it would skip the lock delay of a lost hold
        self._mutex = threading.RLock()  # orders new claims and the end of an idle session; a finalizer may reenter it
        self._claims: dict[int, NumberedClaim] = {}
        self._numbers = itertools.count(1)
        self._used = now()
        self.patience = transport.patience(self.lease.length)
        threading.Thread(target=self._maintain, name="quorumlock lease", daemon=True).start()

    def claim(self, request: Json) -> NumberedClaim:
        claim = NumberedClaim(self, request, next(self._numbers))
        with self._mutex:
            self._claims[claim.number] = claim
        return claim

    def forget(self, claim: NumberedClaim) -> None:
        self._used = now()
        self._claims.pop(claim.number, None)

    def _maintain(self) -> None:
        while not self.lease.loss():
            claims = self._claims.copy().values()
            leases = [self.lease, *(claim.fast_lease for claim in claims if claim.fast_lease)]
            due = min(lease.renew_if_due() for lease in leases)
            due = now() + min(max(due - now(), MIN_SLEEP), MAX_SLEEP)
            for claim in claims:
                if claim.unreleased and now() < due:
                    claim.try_release(due - now())
            self.alarm.sleep_until(due)

    def _idle(self) -> bool:
        return not self._claims and now() - self._used > self.lease.length

    def _renew(self, deadline: float, hedge: Hedge) -> Answer:
        def request() -> Json:
            if self._idle():
                with self._mutex:
                    if self._idle():
                        self.lease.end("the session was idle")
            self.lease.check()
            return {"session_id": self.id}

        for orphan in self._claims.copy().values():
            if orphan.orphaned:
                orphan.abandon()
        answer = self.transport.call("KeepAlive", request, deadline, self.patience, ("SESSION",), hedge=hedge)
        if answer.reason:
            raise LostError(SESSION_ENDED)
        for lost in answer.body.get("lost", ()):  # before the lease is extended, which does not cover them
            number = int(lost["number"])
            if claim := self._claims.get(number):
                claim.end(FORCED_OUT)
            else:
                claim = self._claims[number] = NumberedClaim(self, {"name": lost["name"]}, number)
                claim.abandon()
        return answer

    def close(self) -> None:
        """Ends all claims, and gives their blocks some time to be left. No lock is freed before that."""
        self.lease.end("the client was closed")
        self.alarm.wake_by(0)
        for claim in self._claims.copy().values():
            if claim.orphaned or not claim.in_use:
                claim.abandon()  # which wakes the thread that waits
        deadline = now() + FAILOVER_TIME
        while any(claim.in_use for claim in self._claims.copy().values()):
            if now() >= deadline:
                return
            sleep(0.01)
        if self.must_expire:
            return
        deadline = min(now() + FAILOVER_TIME, self.lease.expires)
        with contextlib.suppress(QuorumlockError):  # it expires instead
            self.transport.call("CloseSession", lambda: {"session_id": self.id}, deadline, self.patience, ("SESSION",))
