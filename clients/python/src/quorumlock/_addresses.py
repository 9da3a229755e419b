"""The addresses of a host name."""

import contextlib
import ipaddress
import socket
import threading
from typing import Any

from ._clock import now
from ._socket import raise_network_error
from ._threads import try_start

LOOKUP_WAIT = 0.05  # then the last addresses serve while the lookup goes on; below the shortest timeout of an attempt


class Addresses:
    """Keeps the last result of a lookup, so that a hold does not depend on the name server."""

    def __init__(self, host: str, port: int) -> None:
        self._host = host
        self._port = port
        self._known: list[tuple[socket.AddressFamily, Any]] = []
        self._failed: list[Any] = []  # the latest failure comes last
        self._lookup: threading.Thread | None = None
        self._wait_until = 0.0
        self._is_name = True
        with contextlib.suppress(ValueError):
            ipaddress.ip_address(host)
            self._is_name = False

    def resolve(self) -> list[tuple[socket.AddressFamily, Any]]:
        """Returns at least one address, in the order in which to try them."""
        lookup = self._lookup
        if self._known and self._is_name and not (lookup and lookup.is_alive()):
            self._wait_until = now() + LOOKUP_WAIT
            lookup = self._lookup = try_start("lookup", self._look_up)
        if lookup and lookup is not threading.current_thread():  # a finalizer may run in any thread
            lookup.join(max(self._wait_until - now(), 0))
        else:
            self._look_up()
        rank = {address: i for i, address in enumerate(self._failed)}
        return sorted(self._known, key=lambda known: rank.get(known[1], -1))

    def _look_up(self) -> None:
        try:
            self._known = [(found[0], found[-1]) for found in socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)]
        except OSError as error:  # a lookup needs descriptors too, so the last result also serves at the limit
            if error.errno is None or not self._known:
                raise_network_error(error)

    def demote(self, failed: Any) -> None:
        """Puts an address behind all others."""
        others = {address for _, address in self._known} - {failed}
        self._failed = [*(address for address in self._failed if address in others), failed]
