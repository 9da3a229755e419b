"""All network I/O of the client. docs/design/clients.md has the safety argument for forks."""

import errno
import os
import select
import socket
import ssl
from collections.abc import Callable
from typing import Any, NoReturn, TypeVar

from ._clock import now
from ._errors import ClosedError

T = TypeVar("T")

INHERITED = "it belongs to the process that forked this one"
MAX_POLL = 2_000_000.0  # seconds, since poll takes milliseconds in 32 bits
READ_SIZE = 32 << 10  # exceeds a TLS record, so no decrypted bytes remain that poll would miss


class NetworkError(Exception):
    """A failure of the network or the peer. An OSError could also come from the caller's signal handler, and must reach the caller."""


def raise_network_error(error: OSError) -> NoReturn:
    """Converts the error of a system call. One without an errno was raised by a signal handler."""
    if error.errno is None:
        raise error
    raise NetworkError(str(error)) from error


def check_owner(pid: int) -> None:
    if os.getpid() != pid:
        raise ClosedError(f"the call has ended: {INHERITED}")


class Socket:
    """A TCP or TLS socket that only the process with the given pid can use. Deadlines are readings of the clock.

    Once connected, it blocks only in poll. A blocking read would resume in a forked child, and take the parent's answer.
    """

    def __init__(self, unconnected: socket.socket, pid: int) -> None:
        self._socket = unconnected
        self._pid = pid
        self.address: Any = None

    def connect(self, address: Any, deadline: float) -> None:
        self.address = address
        self._call(self._socket.setblocking, deadline, False)
        code = self._call(self._socket.connect_ex, deadline, address)
        if code in (errno.EINPROGRESS, errno.EWOULDBLOCK, errno.EINTR):
            self._wait(deadline, write=True)
            code = self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise NetworkError(str(OSError(code, os.strerror(code))))
        self._call(self._socket.setsockopt, deadline, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def start_tls(self, context: ssl.SSLContext, host: str, deadline: float) -> None:
        """The handshake blocks, since a context such as truststore's verifies the certificate within wrap_socket."""
        check_owner(self._pid)
        self._socket.settimeout(max(deadline - now(), 0.001))
        try:
            self._socket = context.wrap_socket(self._socket, server_hostname=host)
        except OSError as error:
            if isinstance(error, ssl.SSLError) or "handshake operation timed out" in str(error):  # these may have no errno
                raise NetworkError(str(error)) from error
            raise_network_error(error)
        self._socket.setblocking(False)

    def send(self, data: bytes, deadline: float) -> None:
        while data := data[self._call(self._socket.send, deadline, data) :]:
            self._wait(deadline, write=True)

    def receive(self, deadline: float) -> bytes:
        """Returns some bytes, or none at the end of the stream."""
        self._wait(deadline, write=False)
        return self._call(self._socket.recv, deadline, READ_SIZE)

    def readable(self) -> bool:
        return self._poll(0, write=False)

    def close(self) -> None:
        """Closes this process's descriptor. It sends nothing while another process has a copy."""
        self._socket.close()

    def _call(self, operation: Callable[..., T], deadline: float, *arguments: object) -> T:
        while True:
            check_owner(self._pid)
            try:
                return operation(*arguments)
            except ssl.SSLWantReadError:
                write = False
            except ssl.SSLWantWriteError:
                write = True
            except BlockingIOError:
                write = operation == self._socket.send
            except OSError as error:
                raise_network_error(error)
            self._wait(deadline, write)

    def _wait(self, deadline: float, write: bool) -> None:
        if not self._poll(min(max(deadline - now(), 0), MAX_POLL), write):
            raise NetworkError("timed out")

    def _poll(self, timeout: float, write: bool) -> bool:
        if not hasattr(select, "poll"):  # as on Windows, which reports a failed connect as an exceptional condition
            sockets = [self._socket]
            return any(select.select([] if write else sockets, sockets if write else [], sockets, timeout))
        poll = select.poll()
        poll.register(self._socket, select.POLLOUT if write else select.POLLIN)
        return bool(poll.poll(timeout * 1000))
