"""Calls of the lock service, as JSON over HTTP/1.1, with failover."""

import json
import math
import os
import random
import ssl
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import SplitResult

from . import _arguments
from ._clock import now, sleep
from ._errors import DeniedError, QuorumlockError, UnavailableError
from ._protocol import Failure, Json, decode
from ._replica import Replica
from ._reserve import ExhaustedError, Reserve
from ._socket import NetworkError

CALL_TIMEOUT = 15.0  # outlasts an election and the loss of a fast-tier owner, with the default options
DEFAULT_LEASE = 7.0
FAILOVER_TIME = DEFAULT_LEASE / 2  # for three attempts
PROBE = {"session_id": "probe of a client"}  # a KeepAlive that only a replica with a quorum refuses with REASON_SESSION
RELEASES = ("Release", "CloseSession")


class Answer(NamedTuple):
    body: Json
    reason: str  # of a refusal that the caller expected
    sent: float  # before the attempt that was answered
    repeated: bool  # an earlier attempt may have taken effect


@dataclass(frozen=True)
class Hedge:
    """Makes a call one of several that overlap. Its attempts have no timeout but the deadline, and none begins after until."""

    until: float
    pending: list[int]  # the replicas at which their attempts are under way


class Transport:
    """Stays with one replica until an attempt fails there. In a forked child, its calls raise ClosedError."""

    def __init__(self, urls: Sequence[SplitResult], bearer_token: Callable[[], str] | None, ssl_context: ssl.SSLContext | None) -> None:
        self.pid = os.getpid()
        self._reserve = Reserve(min(len(urls), 5) + 1)  # a hedged renewal at each replica, and a release
        self._replicas = [Replica(url, ssl_context, self._reserve, self.pid) for url in urls]
        self._bearer_token = bearer_token
        self._current = random.SystemRandom().randrange(len(urls))  # forked workers may share the state of the default generator
        self._closed = False

    def patience(self, lease: float = DEFAULT_LEASE) -> float:
        """Returns the timeout of an attempt. Three fit into half of the lease, unless a balancer does the failover."""
        return max(min(lease, DEFAULT_LEASE) / 2 / min(len(self._replicas), 3), 0.1)

    def call(
        self,
        method: str,
        request: Callable[[], Json],
        deadline: float,
        patience: float,
        expect: Container[str] = (),
        longest_wait: float = 0,
        hedge: Hedge | None = None,
    ) -> Answer:
        """Repeats a call until a replica answers or refuses it. request runs before each attempt, and may raise to give up."""
        repeated, timeouts, size = False, 0, len(self._replicas)
        failures: dict[int, Failure] = {}  # in this pass over the replicas
        pending = hedge.pending if hedge else []
        allowance = self._reserve.size if hedge else int(method in RELEASES)
        while True:
            fields, sent = request(), now()
            if sent >= deadline or (hedge and sent >= hedge.until):
                raise self.unavailable()
            index = self._current
            if failures or pending:
                index = min((i % size for i in range(index, index + size) if i % size not in failures), key=pending.count)
            replica = self._replicas[index]
            if pending:  # the late attempt may be on a dead connection, and then the idle ones are dead too
                replica.move_on()
            # Two timeouts may be two frozen replicas. More mean that all are slow.
            timeout = patience * 2 ** min(timeouts // 2, 2) + min(fields.get("wait_ms", 0) / 1000, longest_wait)
            pending.append(index)
            try:
                until = deadline if hedge else min(sent + timeout, deadline)
                if method in RELEASES and not replica.verified:  # any service could give their answer
                    self._probe(replica, until, allowance, after_call=False)
                body, reason = self._attempt(replica, method, fields, until, expect, allowance)
                # A new field comes from a later version, or from another service that has taken over the address.
                if method in RELEASES and not replica.release_fields.issuperset(body):
                    self._probe(replica, until, allowance, after_call=True)
                    replica.release_fields.update(body)
            except Failure as failure:
                failures[index], replica.failure = failure, str(failure)
                repeated = repeated or failure.may_have_effect
                replica.verified = replica.verified and not failure.permanent
                timeouts += now() - sent > timeout * 0.8  # the replica's own deadline comes first
                if self._current == index:
                    self._current = (index + 1) % size
            else:
                replica.failure = ""
                if not hedge or now() < hedge.until:  # else a quicker one may have answered
                    self._current = index
                return Answer(body, reason, sent, repeated)
            finally:
                pending.remove(index)
                if self._closed:
                    replica.disconnect()
            permanent = [failure.permanent for failure in failures.values() if failure.permanent]
            if len(permanent) > size / 2:
                raise self.unavailable(permanent[-1])
            if len(failures) == size:
                # Many waits that retry quickly would keep the renewals from the GIL.
                exhausted = not allowance and isinstance(failures[index].__cause__, ExhaustedError)
                failures.clear()
                sleep(min(random.uniform(0.05, 0.15) * (10 if exhausted else 1), deadline - now()))

    def _probe(self, replica: Replica, deadline: float, allowance: int, after_call: bool) -> None:
        try:
            self._attempt(replica, "KeepAlive", PROBE, deadline, ("SESSION",), allowance)
        except Failure as failure:
            failure.may_have_effect = after_call
            raise

    def _attempt(
        self, replica: Replica, method: str, fields: Json, deadline: float, expect: Container[str], allowance: int
    ) -> tuple[Json, str]:
        left = max(deadline - now(), 0.001) * 1000
        early = math.ceil(left - min(left / 10, 100))  # so that the replica can still say why it failed
        headers = f"Content-Type: application/json\r\nConnect-Protocol-Version: 1\r\nConnect-Timeout-Ms: {early}\r\n"
        headers += "Accept-Encoding: identity\r\n"
        if self._bearer_token:
            try:
                headers += f"Authorization: {_arguments.bearer(self._bearer_token())}\r\n"
            except Exception as error:
                raise DeniedError(f"the bearer_token function failed: {error!r}") from error
        connection = None
        try:
            connection = replica.connection(deadline, allowance)
            response = replica.post(connection, method, headers, json.dumps(fields), deadline)
        except NetworkError as error:
            cause = error.__cause__
            handshake = isinstance(cause, ssl.SSLError) and cause.errno == ssl.SSL_ERROR_SSL and "EOF" not in str(cause)
            raise Failure(str(error), UnavailableError if handshake else None, sent=connection is not None) from error
        answer = decode(method, response.status, response.body, expect, replica.verified)
        replica.verified = True
        return answer

    def unavailable(self, kind: type[QuorumlockError] = UnavailableError) -> QuorumlockError:
        causes = "; ".join(f"{replica.url.geturl()}: {replica.failure}" for replica in self._replicas if replica.failure)
        known = kind is not UnavailableError or any(replica.verified for replica in self._replicas)
        hint = "" if known else " (each URL must be one at which a replica serves remote.NewHandler)"
        return kind(f"no replica served the call: {causes or 'timed out'}{hint}")

    def close(self) -> None:
        """Closes the idle connections. Releases may still follow."""
        self._closed = True
        self._reserve.close()
        for replica in self._replicas:
            replica.disconnect()
