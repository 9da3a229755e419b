"""The current session of a process."""

import math
import threading
from collections.abc import Callable
from typing import NoReturn

from ._clock import now
from ._errors import ClosedError
from ._protocol import Json
from ._session import Session
from ._socket import check_owner
from ._transport import CALL_TIMEOUT, Transport


class SessionKeeper:
    """Opens a session on demand, and another after its loss. A forked process needs its own: it would repeat its parent's numbers."""

    def __init__(self, transport: Transport, request: Json) -> None:
        self.transport = transport
        self.closed = False
        self._request = request
        self._opening = threading.RLock()  # a finalizer or a signal handler may take a lock meanwhile
        self._session: Session | None = None

    def __reduce__(self) -> NoReturn:
        raise TypeError("cannot pickle a quorumlock.Client: pass the URLs of the replicas, and create a Client in each process")

    def check_open(self) -> None:
        check_owner(self.transport.pid)  # another thread may have held the mutex at the fork
        if self.closed:
            raise ClosedError("the client was closed")

    def session(self, deadline: float, check: Callable[[], None]) -> Session:
        if deadline == math.inf and self._session is None:  # a wrong address must not look like a long wait
            deadline = now() + CALL_TIMEOUT
        while True:
            check()
            if (session := self._session) and not session.lease.loss():
                return session
            if now() >= deadline:
                raise self.transport.unavailable()
            if self._opening.acquire(timeout=0.1):
                try:
                    if self._session is session:
                        opened = self._open(deadline, check)
                        if self._session is session:
                            self._session = opened
                        else:
                            opened.close()
                finally:
                    self._opening.release()

    def _open(self, deadline: float, check: Callable[[], None]) -> Session:
        def request() -> Json:
            check()
            return self._request

        answer = self.transport.call("OpenSession", request, deadline, self.transport.patience())
        return Session(self.transport, answer)

    def close(self) -> None:
        self.closed = True
        if session := self._session:
            session.close()
            self._session = None  # only now, so that a concurrent call waits too
        self.transport.close()
