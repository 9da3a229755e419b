"""A numbered session and its claims."""

import contextlib
import math
import os
import threading
import time
from collections.abc import Callable

from ._clock import now
from ._errors import HeldError, LostError, QuorumlockError
from ._lease import Lease
from ._transport import RELEASE_TIMEOUT, Answer, Json, Transport

SESSION_ENDED = "the cluster no longer has the session: it expired, an operator closed it, or the cluster was re-created"
FORCED_OUT = "an operator released it by force"
MAX_WAIT = 3600.0  # each repeat of Acquire counts anew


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
        self.lease.keep(self._renew)

    def claim(self, request: Json) -> "NumberedClaim":
        with self._mutex:
            self._last_number += 1
            claim = self._claims[self._last_number] = NumberedClaim(self, request, self._last_number)
            return claim

    def forget(self, claim: "NumberedClaim") -> None:
        with self._mutex:
            self._claims.pop(claim.number, None)
            self._used = now()

    def _renew(self) -> Answer:
        def request() -> Json:
            with self._mutex:
                if not self._claims and now() - self._used > self.lease.length:
                    self.lease.end("the session was idle")
            self.lease.check()
            return {"session_id": self.id}

        answer = self.transport.call("KeepAlive", request, self.lease.expires, self.transport.patience(self.lease.length), ("SESSION",))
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
        deadline = now() + RELEASE_TIMEOUT
        while any(claim.in_use for claim in self._claims.copy().values()):
            if now() >= deadline:
                return
            time.sleep(0.01)
        if self.must_expire:
            return
        patience = self.transport.patience(self.lease.length)
        deadline = min(now() + RELEASE_TIMEOUT, self.lease.expires)
        with contextlib.suppress(QuorumlockError):  # it expires instead
            self.transport.call("CloseSession", lambda: {"session_id": self.id}, deadline, patience, ("SESSION",))


class NumberedClaim:
    """One wait for a lock, and the hold that it becomes."""

    def __init__(self, session: Session, request: Json, number: int) -> None:
        self.name: str = request["name"]
        self.number = number
        self.in_use = False
        self._session = session
        self._transport = session.transport
        self._request = {**request, "session_id": session.id, "number": number}
        self._fast_lease: Lease | None = None
        self._cause = ""

    def end(self, cause: str) -> None:
        self._cause = self._cause or cause
        if self._fast_lease:
            self._fast_lease.end(cause)

    def loss(self) -> str:
        """Returns why the claim is over, or an empty string."""
        if os.getpid() != self._session.pid:
            return "it belongs to the process that forked this one"
        return self._cause or self._session.lease.loss() or (self._fast_lease.loss() if self._fast_lease else "")

    def _ask(self, until: float, deadline: float, lease: Lease, check: Callable[[], None]) -> Answer:
        def request() -> Json:
            check()
            if cause := self.loss():
                raise LostError(cause)
            return {**self._request, "wait_ms": math.ceil(min(max(until - now(), 0), MAX_WAIT) * 1000)}

        longest_wait = self._session.lease.length / 0.7 / 4  # a quarter of the TTL
        patience = self._transport.patience(lease.length)
        answer = self._transport.call("Acquire", request, deadline, patience, ("SESSION", "CLAIM_ENDED"), longest_wait)
        if answer.reason == "SESSION":
            self._session.lease.end(SESSION_ENDED)
        return answer

    def acquire(self, until: float, deadline: float, check: Callable[[], None]) -> Json:
        """Returns the grant. After LostError the caller may ask again, with a new claim."""
        while True:
            answer = self._ask(until, deadline, self._session.lease, check)
            grant = answer.body
            if grant.get("waiting"):
                continue
            if not grant.get("granted"):
                self._session.forget(self)
                if answer.reason or now() < until:
                    raise LostError("the wait has ended")
                holder, waiters = grant.get("holder", ""), grant.get("waiters", 0)
                state = f"held by {holder!r}" if holder else "not free: a lock delay or an earlier waiter comes first"
                raise HeldError(f"lock {self.name!r} is {state}", holder, waiters)
            if self.name.startswith("fast/"):
                lease = Lease(answer)
                if lease.expires - now() <= lease.length / 2:
                    continue  # too little is left for a renewal with failover
                self._fast_lease = lease
                self._keep_fast(lease, grant["token"])
            self.in_use = True  # before the check: Session.close ends the lease first, and then reads this
            if cause := self.loss():
                raise LostError(cause)
            return grant

    def _keep_fast(self, lease: Lease, token: str) -> None:
        def renew() -> Answer:
            answer = self._ask(0, lease.expires, lease, lease.check)
            if not answer.body.get("granted") or answer.body["token"] != token:
                raise LostError(self.loss() or f"its fast-tier slot was lost, or {FORCED_OUT}")
            return answer

        lease.keep(renew)

    def leave(self) -> str:
        """Ends the hold. Returns why it had been lost, or an empty string."""
        cause = self.loss()
        if os.getpid() != self._session.pid:
            return cause
        self.end("its block was left")
        lease = self._fast_lease or self._session.lease
        if now() >= lease.expires:  # the hold expires too, so that its lock delay applies
            lease.end("the lease ran out")
            self._session.must_expire = True
            self._session.forget(self)
            return cause or "the lease ran out"
        try:
            answer = self._release()
        except BaseException as error:
            self.abandon()
            if not isinstance(error, QuorumlockError):
                raise
            return cause
        if answer.reason and not answer.repeated:
            return cause or (SESSION_ENDED if answer.reason == "SESSION" else f"the cluster no longer had the hold: perhaps {FORCED_OUT}")
        return cause

    def _release(self) -> Answer:
        request = {"session_id": self._session.id, "name": self.name, "number": self.number}
        patience = self._transport.patience(self._session.lease.length)
        answer = self._transport.call("Release", lambda: request, now() + RELEASE_TIMEOUT, patience, ("SESSION", "NOT_HELD", "INVALID"))
        self._session.forget(self)
        return answer

    def abandon(self) -> threading.Thread:
        """Releases a claim that no block uses, in the background. It would last as long as the session."""

        def run() -> None:
            while True:
                with contextlib.suppress(QuorumlockError):
                    self._release()
                    return
                if self._session.lease.loss():
                    return
                time.sleep(0.1)

        self.end("it was given up")
        self.in_use = False
        thread = threading.Thread(target=run, name="quorumlock release", daemon=True)
        thread.start()
        return thread
