"""Reads responses with http.client, but from a Socket. HTTPConnection has no deadline for a whole response, nor a check for forks."""

import http.client
from typing import Any, NamedTuple

from ._socket import NetworkError, Socket

MAX_RESPONSE = 64 << 20  # far above the largest answer of Describe


class Response(NamedTuple):
    status: int
    body: bytes
    keep_alive: bool


def read_response(socket: Socket, deadline: float) -> Response:
    """Reads one response by the deadline, or raises NetworkError."""
    stream: Any = _Stream(socket, deadline)
    try:
        while True:
            # If its finalizer had to close the response, a KeyboardInterrupt could strike there and be lost.
            with http.client.HTTPResponse(stream) as response:
                response.begin()
                if response.status < 200:  # http.client skips only the status 100
                    continue
                lengths = set(response.headers.get_all("Content-Length", ()))
                if len(lengths) > 1 or (lengths and response.length is None and not response.chunked):  # http.client would guess
                    raise NetworkError("the response has an invalid Content-Length")
                body = response.read()
                # Bytes that are left would be taken for the next response.
                return Response(response.status, body, keep_alive=not response.will_close and not stream.unread)
    except http.client.HTTPException as error:
        raise stream.error or NetworkError(f"the response is not valid HTTP/1.1: {error!r:.80}") from None


class _Stream:
    """What http.client takes for a socket and its file. It raises at an early end, which http.client would take for that of the headers."""

    def __init__(self, socket: Socket, deadline: float) -> None:
        self.unread = bytearray()
        self.error: ValueError | None = None  # of a signal handler, which http.client takes for an invalid chunk size
        self._socket = socket
        self._deadline = deadline
        self._received = 0

    def makefile(self, mode: str) -> "_Stream":
        return self

    def readline(self, limit: int) -> bytes:
        while (end := self.unread.find(b"\n", 0, limit)) < 0 and len(self.unread) < limit:
            self._receive_more()
        return self.read(limit if end < 0 else end + 1)

    def read(self, size: int | None = None) -> bytes:
        if size is None:
            while self._receive():
                pass
            size = len(self.unread)
        if size < 0:
            raise NetworkError("the response has an invalid chunk size")
        while len(self.unread) < size:
            self._receive_more()
        data = bytes(self.unread[:size])
        del self.unread[:size]
        return data

    def flush(self) -> None:
        """Nothing is written here."""

    def close(self) -> None:
        """The socket outlives the response."""

    def _receive_more(self) -> None:
        if not self._receive():
            raise NetworkError("the connection was closed before the end of the response")

    def _receive(self) -> bool:
        try:
            data = self._socket.receive(self._deadline)
        except ValueError as error:
            self.error = error
            raise
        self.unread += data
        self._received += len(data)
        if self._received > MAX_RESPONSE:
            raise NetworkError(f"the response has more than {MAX_RESPONSE} bytes")
        return bool(data)
