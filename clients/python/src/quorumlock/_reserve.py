"""File descriptors that are set aside for renewals and releases."""

import contextlib
import errno
import socket
from collections import deque

from ._socket import NetworkError, raise_network_error

EXHAUSTED = (errno.EMFILE, errno.ENFILE)


class ExhaustedError(NetworkError):
    """The process is at its descriptor limit."""


class Reserve:
    """Unconnected sockets. Each wait takes a descriptor, so without them, waits could cost the process the locks that it holds."""

    def __init__(self, size: int) -> None:
        self.size = size
        self._family = socket.AF_INET
        self._spares: deque[socket.socket] = deque()

    def open(self, family: socket.AddressFamily, allowance: int) -> socket.socket:
        """Returns an unconnected socket. At the descriptor limit, it may be one of the first `allowance` spares."""
        self._family = family
        self.refill()
        while True:
            try:
                return socket.socket(family)
            except OSError as error:
                if error.errno not in EXHAUSTED:
                    raise_network_error(error)
                spare = None
                with contextlib.suppress(IndexError):  # another thread took the last one
                    spare = self._spares.pop() if len(self._spares) > self.size - allowance else None
                if spare is None:
                    raise ExhaustedError(str(error)) from error
            if spare.family == family:
                return spare
            spare.close()

    def refill(self) -> bool:
        """Returns whether the reserve is full."""
        while len(self._spares) < self.size:
            try:
                self._spares.append(socket.socket(self._family))
            except OSError as error:
                if error.errno is None:  # from a signal handler
                    raise
                return False
        return True

    def close(self) -> None:
        self.size = 0
        with contextlib.suppress(IndexError):
            while True:
                self._spares.pop().close()
