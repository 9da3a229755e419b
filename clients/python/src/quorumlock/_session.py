"""A numbered session."""

import contextlib
import os
import threading
import time

from ._claim import FORCED_OUT, SESSION_ENDED, NumberedClaim
from ._clock import now
from ._errors import LostError, QuorumlockError
from ._lease import Lease
from ._transport import FAILOVER_TIME, Answer, Hedge, Json, Transport


class Session:
    """Renews itself until it is lost, closed, or has been idle for a lease."""

    def __init__(self, transport: Transport, opened: Answer) -> None:
        self.transport = transport
        self.id: str = opened.body["session_id"]
        self.lease = Lease(opened)
        self.pid = os.getpid()
        self.must_expire = False  # closing it would skip the lock delay of a lost hold
        self._mutex = threading.Lock()
        self._claims: dict[int, NumberedClaim] = {}
        self._last_number = 0
        self._used = now()
        self.patience = transport.patience(self.lease.length)
        self.lease.keep(self._renew)

    def claim(self, request: Json) -> NumberedClaim:
        with self._mutex:
            self._last_number += 1
            claim = self._claims[self._last_number] = NumberedClaim(self, request, self._last_number)
            return claim

    def forget(self, claim: NumberedClaim) -> None:
        with self._mutex:
            self._claims.pop(claim.number, None)
            self._used = now()

    def _renew(self, hedge: Hedge) -> Answer:
        def request() -> Json:
            with self._mutex:
                if not self._claims and now() - self._used > self.lease.length:
                    self.lease.end("the session was idle")
            self.lease.check()
            return {"session_id": self.id}

        for orphan in self._claims.copy().values():
            if orphan.orphaned:
                orphan.abandon()
        answer = self.transport.call("KeepAlive", request, self.lease.expires, self.patience, ("SESSION",), hedge=hedge)
        if answer.reason:
            raise LostError(SESSION_ENDED)
        for lost in answer.body.get("lost", ()):  # before the lease is extended, which does not cover them
            if claim := self._claims.get(int(lost["number"])):
                claim.end(FORCED_OUT)
            else:
                NumberedClaim(self, {"name": lost["name"]}, int(lost["number"])).abandon()
        return answer

    def close(self) -> None:
        """Ends all claims, and gives their blocks some time to be left. No lock is freed before that."""
        self.lease.end("the client was closed")
        for claim in self._claims.copy().values():
            if claim.orphaned or not claim.in_use:
                claim.abandon()  # which wakes the thread that waits
        deadline = now() + FAILOVER_TIME
        while any(claim.in_use for claim in self._claims.copy().values()):
            if now() >= deadline:
                return
            time.sleep(0.01)
        if self.must_expire:
            return
        deadline = min(now() + FAILOVER_TIME, self.lease.expires)
        with contextlib.suppress(QuorumlockError):  # it expires instead
            self.transport.call("CloseSession", lambda: {"session_id": self.id}, deadline, self.patience, ("SESSION",))
