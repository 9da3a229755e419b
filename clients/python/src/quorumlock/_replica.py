"""The connections to one address."""

import contextlib
import socket
import ssl
from collections import deque
from typing import Any
from urllib.parse import SplitResult

from ._addresses import Addresses
from ._clock import now
from ._reserve import Reserve
from ._response import Response, read_response
from ._socket import NetworkError, Socket

MAX_IDLE_CONNECTIONS = 32
CHECK_AFTER = 0.1  # an idle connection that is readable was closed by the peer; the check costs a system call and a switch of the GIL
MAX_IDLE_TIME = 20.0  # a NAT or a balancer may drop an idle connection without closing it


class Replica:
    """An address and its connection pool. It takes no mutex, since a finalizer or a signal handler may reenter it."""

    def __init__(self, url: SplitResult, ssl_context: ssl.SSLContext | None, reserve: Reserve, pid: int) -> None:
        self.url = url
        self.failure = ""  # of the latest attempt
        self.verified = False  # it has given an answer that only a lock service gives
        self.release_fields: set[str] = set()  # of its answers to releases, which a probe has shown to come from a lock service
        self._ssl_context = ssl_context if url.scheme == "https" else None
        self._host = url.hostname or ""
        self._reserve = reserve
        self._pid = pid
        self._addresses = Addresses(self._host, url.port or (443 if self._ssl_context else 80))
        self._latest: Any = None  # the address of the latest request
        self._idle: deque[tuple[Socket, float]] = deque()

    def connection(self, deadline: float, allowance: int) -> Socket:
        """Returns a connection for one post. allowance is that of Reserve.open."""
        while self._idle:
            try:
                connection, since = self._idle.pop()
            except IndexError:
                break
            idle = now() - since
            if idle < CHECK_AFTER or (idle < MAX_IDLE_TIME and not connection.readable()):
                return connection
            connection.close()
        *others, last = self._addresses.resolve()
        for tried, (family, address) in enumerate(others):
            try:
                return self._connect(family, address, now() + (deadline - now()) / (len(others) + 1 - tried), deadline, allowance)
            except NetworkError as error:
                if isinstance(error.__cause__, ssl.SSLError):  # a refusal at the next address would hide a wrong certificate
                    raise
        return self._connect(last[0], last[-1], deadline, deadline, allowance)

    def _connect(self, family: socket.AddressFamily, address: Any, tcp_deadline: float, deadline: float, allowance: int) -> Socket:
        connection = Socket(self._reserve.open(family, allowance), self._pid)
        try:
            connection.connect(address, tcp_deadline)
            if self._ssl_context:
                connection.start_tls(self._ssl_context, self._host, deadline)
        except BaseException:
            self._discard(connection)
            self._addresses.demote(address)
            raise
        return connection

    def post(self, connection: Socket, method: str, headers: str, body: str, deadline: float) -> Response:
        """Sends a request of ASCII text, and returns the connection to the pool."""
        request = (
            f"POST {self.url.path}/quorumlock.v1.LockService/{method} HTTP/1.1\r\n"
            f"Host: {self.url.netloc}\r\n{headers}Content-Length: {len(body)}\r\n\r\n{body}"
        )
        self._latest = connection.address
        try:
            connection.send(request.encode(), deadline)
            response = read_response(connection, deadline)
        except BaseException:
            self._discard(connection)
            self.move_on(connection.address)  # the idle ones are likely to be dead too
            raise
        # A wait must not inherit a descriptor that the reserve lacks.
        if response.keep_alive and response.status < 500 and len(self._idle) < MAX_IDLE_CONNECTIONS and self._reserve.refill():
            self._idle.append((connection, now()))
        else:
            self._discard(connection)
        if response.status >= 500:  # another server behind the name or the balancer may serve
            self.move_on(connection.address)
        return response

    def move_on(self, address: Any = None) -> None:
        """Makes the next request take a new connection, to another address if the name has one."""
        self._addresses.demote(address or self._latest)
        self.disconnect()

    def _discard(self, connection: Socket) -> None:
        connection.close()
        self._reserve.refill()

    def disconnect(self) -> None:
        """Closes the idle connections."""
        with contextlib.suppress(IndexError):
            while True:
                self._idle.pop()[0].close()
