"""HTTP/1.1 responses. http.client has no deadline for a whole response, and its parser costs more than a call to the fast tier."""

import re

from ._socket import NetworkError, Socket

MAX_HEAD = 64 << 10
MAX_RESPONSE = 64 << 20  # far above the largest answer of Describe

_STATUS = re.compile(rb"http/1\.([01]) (\d{3})\b")
_FRAMING = re.compile(rb"\n(content-length|transfer-encoding|connection):([^\r\n]*)")
_END_OF_HEAD = re.compile(rb"\n\r?\n")
_END_OF_LINE = re.compile(rb"\n")
_CHUNK_SIZE = re.compile(rb"([0-9a-fA-F]{1,8})[ \t]*(;.*)?\r?")


class Response:
    """Reads one response from a socket by a deadline, or raises NetworkError."""

    def __init__(self, socket: Socket, deadline: float) -> None:
        self._socket = socket
        self._deadline = deadline
        self._buffer = bytearray()
        self._position = 0
        while True:
            head = self._read_until(_END_OF_HEAD).lower()
            if not (line := _STATUS.match(head)):
                raise NetworkError(f"the response is not HTTP/1.1: {head[:40]!r}")
            self.status = int(line[2])
            if self.status >= 200:
                break
        fields: list[tuple[bytes, bytes]] = _FRAMING.findall(head)
        headers = dict(fields)
        if len(headers) < len(fields):
            headers = {name: b",".join(dict.fromkeys(value for other, value in fields if other == name)) for name in headers}
        self.keep_alive = line[1] == b"1" and b"close" not in headers.get(b"connection", b"")
        self.body = self._read_body(headers)
        if self._position < len(self._buffer):  # the rest would be taken for the next response
            self.keep_alive = False

    def _read_body(self, headers: dict[bytes, bytes]) -> bytes:
        if self.status in (204, 304):
            return b""
        if b"chunked" in headers.get(b"transfer-encoding", b""):
            return self._read_chunks()
        if b"content-length" in headers:
            length = headers[b"content-length"].strip()
            if not length.isdigit() or len(length) > 18:
                raise NetworkError(f"the response has an invalid Content-Length: {length[:40]!r}")
            return self._read(int(length))
        self.keep_alive = False
        while self._receive():
            pass
        return self._read(len(self._buffer) - self._position)

    def _read_chunks(self) -> bytes:
        chunks = []
        while True:
            line = self._read_until(_END_OF_LINE)
            if not (match := _CHUNK_SIZE.fullmatch(line)):
                raise NetworkError(f"the response has an invalid chunk size: {line[:40]!r}")
            if not (size := int(match[1], 16)):
                break
            chunks.append(self._read(size))
            if self._read_until(_END_OF_LINE).strip():
                raise NetworkError("a chunk of the response exceeds its size")
        while self._read_until(_END_OF_LINE).strip():  # trailers
            pass
        return b"".join(chunks)

    def _read_until(self, delimiter: re.Pattern[bytes]) -> bytes:
        while not (match := delimiter.search(self._buffer, self._position)):
            if len(self._buffer) - self._position > MAX_HEAD:
                raise NetworkError(f"the response has a header of more than {MAX_HEAD} bytes")
            self._receive_more()
        start, self._position = self._position, match.end()
        return bytes(self._buffer[start : match.start()])

    def _read(self, size: int) -> bytes:
        start = self._position
        self._position += size
        while len(self._buffer) < self._position:
            self._receive_more()
        return bytes(self._buffer[start : self._position])

    def _receive_more(self) -> None:
        if not self._receive():
            raise NetworkError("the connection was closed before the end of the response")

    def _receive(self) -> bool:
        data = self._socket.receive(self._deadline)
        self._buffer += data
        if len(self._buffer) > MAX_RESPONSE:
            raise NetworkError(f"the response has more than {MAX_RESPONSE} bytes")
        return bool(data)
