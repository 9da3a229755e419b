"""Calls of the lock service, as JSON over HTTP/1.1, with failover."""

import contextlib
import http.client
import json
import math
import random
import ssl
import time
from collections import deque
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import SplitResult

from . import _arguments
from ._clock import now
from ._errors import DeniedError, InvalidError, QuorumlockError, RefusedError, UnavailableError

Json = dict[str, Any]

CALL_TIMEOUT = 15.0  # outlasts an election and the loss of a fast-tier owner, with the default options
DEFAULT_LEASE = 7.0
FAILOVER_TIME = DEFAULT_LEASE / 2  # for three attempts
MAX_IDLE_CONNECTIONS = 32
REFUSALS = ("failed_precondition", "not_found", "resource_exhausted")


@dataclass(frozen=True)
class Answer:
    body: Json
    reason: str  # of a refusal that the caller expected
    sent: float  # before the attempt that was answered
    repeated: bool  # an earlier attempt may have taken effect


@dataclass(frozen=True)
class Hedge:
    """Makes a call one of several that overlap. Its attempts have no timeout but the deadline, and none begins after until."""

    until: float
    pending: list[int]  # the replicas at which their attempts are under way


class Replica:
    """An address and its idle connections."""

    def __init__(self, url: SplitResult, ssl_context: ssl.SSLContext | None) -> None:
        self.url = url
        self.failure = ""  # of the latest attempt
        self._ssl_context = ssl_context
        self._idle: deque[http.client.HTTPConnection] = deque()

    def post(self, method: str, request: Json, headers: dict[str, str], deadline: float) -> tuple[int, bytes]:
        try:
            connection = self._idle.pop()
        except IndexError:
            connection = self._new_connection(deadline)
        try:
            if connection.sock is None:
                connection.connect()
            connection.sock.settimeout(_left(deadline))
            connection.request("POST", f"{self.url.path}/quorumlock.v1.LockService/{method}", json.dumps(request).encode(), headers)
            with connection.getresponse() as response:
                status, body = response.status, response.read()
        except BaseException:
            connection.close()
            self.disconnect()  # the idle ones are likely to be dead too
            raise
        if connection.sock is not None and len(self._idle) < MAX_IDLE_CONNECTIONS:
            self._idle.append(connection)
        else:
            connection.close()
        return status, body

    def _new_connection(self, deadline: float) -> http.client.HTTPConnection:
        if self.url.scheme == "https":
            return http.client.HTTPSConnection(self.url.netloc, timeout=_left(deadline), context=self._ssl_context)
        return http.client.HTTPConnection(self.url.netloc, timeout=_left(deadline))

    def disconnect(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self._idle.pop().close()


def _left(deadline: float) -> float:
    return max(deadline - now(), 0.001)  # 0 would make the socket non-blocking


class Failure(Exception):
    """An attempt that another replica may serve. A permanent one points to a mistake in the configuration."""

    def __init__(self, message: str, permanent: type[QuorumlockError] | None = None) -> None:
        super().__init__(message)
        self.permanent = permanent


class Transport:
    """Stays with one replica until an attempt fails there."""

    def __init__(self, urls: Sequence[SplitResult], bearer_token: Callable[[], str] | None, ssl_context: ssl.SSLContext | None) -> None:
        self._replicas = [Replica(url, ssl_context) for url in urls]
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
        while True:
            fields, sent = request(), now()
            if sent >= deadline or (hedge and sent >= hedge.until):
                raise self.unavailable()
            first = self._current
            index = min((i % size for i in range(first, first + size) if i % size not in failures), key=pending.count)
            replica = self._replicas[index]
            # Two timeouts may be two frozen replicas. More mean that all are slow.
            timeout = patience * 2 ** min(timeouts // 2, 2) + min(fields.get("wait_ms", 0) / 1000, longest_wait)
            pending.append(index)
            try:
                body, reason = self._attempt(replica, method, fields, deadline if hedge else min(sent + timeout, deadline), expect)
            except Failure as failure:
                failures[index], replica.failure = failure, str(failure)
                repeated = repeated or not (failure.permanent or isinstance(failure.__cause__, ConnectionRefusedError))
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
                failures.clear()
                time.sleep(random.uniform(0.05, 0.15))

    def _attempt(self, replica: Replica, method: str, fields: Json, deadline: float, expect: Container[str]) -> tuple[Json, str]:
        left = _left(deadline) * 1000
        early = math.ceil(left - min(left / 10, 100))  # so that the replica can still say why it failed
        headers = {"Content-Type": "application/json", "Connect-Timeout-Ms": str(early)}
        if self._bearer_token:
            try:
                headers["Authorization"] = _arguments.bearer(self._bearer_token())
            except Exception as error:
                raise DeniedError(f"the bearer_token function failed: {error!r}") from error
        try:
            status, raw = replica.post(method, fields, headers, deadline)
        except (OSError, http.client.HTTPException) as error:
            handshake = isinstance(error, ssl.SSLError) and error.errno == ssl.SSL_ERROR_SSL and "EOF" not in str(error)
            raise Failure(str(error) or type(error).__name__, UnavailableError if handshake else None) from error
        return _decode(status, raw, expect)

    def unavailable(self, kind: type[QuorumlockError] = UnavailableError) -> QuorumlockError:
        causes = "; ".join(f"{replica.url.geturl()}: {replica.failure}" for replica in self._replicas if replica.failure)
        return kind(f"no replica served the call: {causes or 'timed out'}")

    def close(self) -> None:
        """Closes the idle connections. Releases may still follow."""
        self._closed = True
        for replica in self._replicas:
            replica.disconnect()


def _decode(status: int, raw: bytes, expect: Container[str]) -> tuple[Json, str]:
    """Returns the body of an answer, or the reason of an expected refusal."""
    try:
        body = json.loads(raw)
    except ValueError:
        body = None
    if not isinstance(body, dict):
        body = {"message": raw[:200].decode(errors="replace").strip()}
    elif status == 200:
        return body, ""
    detail: Json = {}
    with contextlib.suppress(LookupError, TypeError):  # a gateway's errors have another form
        detail = {d["type"]: d for d in body["details"]}["quorumlock.v1.Failure"]["debug"]
    reason, code, message = detail.get("reason", "").removeprefix("REASON_"), body.get("code"), body.get("message", "")
    if code == "invalid_argument":
        reason = "INVALID"  # a request that cannot be decoded has no details
    if reason in expect:
        return {}, reason
    if reason == "INVALID":
        raise InvalidError(message, reason)
    if reason == "DENIED":
        raise DeniedError(message, reason)
    if status in (401, 403):
        raise Failure(f"HTTP {status}: {message}", DeniedError)
    if code in REFUSALS and reason != "BUSY":
        raise RefusedError(message, reason, detail.get("retryAfterMs", 0) / 1000)
    transient = reason or status >= 500 or status in (408, 429, 499)
    raise Failure(f"HTTP {status}: {message}", None if transient else UnavailableError)
