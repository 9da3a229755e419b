"""The client."""

import math
import os
import socket
import ssl
from collections.abc import Callable, Container, Sequence
from datetime import datetime, timezone

from . import _arguments
from ._acquisition import Acquisition
from ._arguments import MAX_CLIENT, MAX_NAME, MAX_VALUE, invalid
from ._clock import now
from ._description import Lock, lock_of
from ._errors import UnavailableError
from ._keeper import SessionKeeper
from ._protocol import Json
from ._threads import clean_up
from ._transport import CALL_TIMEOUT, PROBE, Answer, Transport


class Client:
    """A client of one cluster, for all threads and tasks of a process. It connects on first use. Times are in seconds.

    replicas are the URLs of the lock service: give all of them, or that of a balancer. name is what others see of a holder.
    ttl is the time within which the locks of a crashed process are free; the default is that of the replicas.
    Instances (Options.Discover) limit both, normally to 10 s.
    A bearer_token function is called for each request, from any thread, and must not block.
    """

    def __init__(
        self,
        replicas: Sequence[str] | str,
        *,
        name: str = "",
        ttl: float | None = None,
        bearer_token: str | Callable[[], str] | None = None,
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        self._keepers: dict[int, SessionKeeper] = {}  # by pid; the first attribute, so that pickle reports its error
        if not isinstance(replicas, Sequence) or not replicas:
            raise invalid("replicas", replicas, "must be a list of one or more URLs")
        self._urls = list(dict.fromkeys(map(_arguments.address, [replicas] if isinstance(replicas, str) else replicas)))
        if ssl_context is not None:
            if not isinstance(ssl_context, ssl.SSLContext):
                raise invalid("ssl_context", ssl_context, "must be an ssl.SSLContext")
            if plain := [url.geturl() for url in self._urls if url.scheme != "https"]:
                raise invalid("replica", plain[0], "must begin with https:// if there is an ssl_context")
        elif any(url.scheme == "https" for url in self._urls):
            ssl_context = ssl.create_default_context()  # once, since it reads all the system's certificates
        if bearer_token is not None and not callable(bearer_token):
            _arguments.bearer(bearer_token)
        self._name = _arguments.text("name", name, MAX_CLIENT)
        self._ttl_ms = 0 if ttl is None else _arguments.milliseconds("ttl", ttl)
        self._bearer_token = (lambda: bearer_token) if isinstance(bearer_token, str) else bearer_token
        self._ssl_context = ssl_context
        self._keeper()

    def _keeper(self) -> SessionKeeper:
        """Takes no mutex, which a fork could leave locked."""
        pid = os.getpid()
        if keeper := self._keepers.get(pid):
            return keeper
        request = {"client": self._name or f"{socket.gethostname()}/{pid}", "ttl_ms": self._ttl_ms, "numbered": True}
        keeper = SessionKeeper(Transport(self._urls, self._bearer_token, self._ssl_context), request)
        known = self._keepers.copy()
        keeper.closed = any(other.closed for other in known.values())
        keeper = self._keepers.setdefault(pid, keeper)  # all threads of a child must get the same one
        for ancestor in known.keys() - {pid}:  # a descendant may get that pid
            self._keepers.pop(ancestor, None)
            known[ancestor].transport.close()
        return keeper

    def lock(
        self,
        name: str,
        *,
        timeout: float | None = None,
        shared: bool = False,
        limit: int | None = None,
        permits: int | None = None,
        lock_delay: float = 0,
        value: str = "",
    ) -> Acquisition:
        """Holds a lock during a `with` or `async with` block. Locks are not reentrant.

        Entering waits in arrival order, and raises HeldError after timeout: 0 only tries, and None has no limit.
        Leaving releases the lock, and raises LostError if it was lost.

        A limit makes it a counted lock with so many permits, of which this hold takes permits (one by default).
        After a loss, nobody is granted the lock for lock_delay. value is a text that describe shows.
        """
        request: Json = {
            "name": _arguments.text("name", name, MAX_NAME),
            "lock_delay_ms": _arguments.milliseconds("lock_delay", lock_delay),
            "value": _arguments.text("value", value, MAX_VALUE),
            "mode": "MODE_SHARED" if shared else "MODE_EXCLUSIVE",
        }
        if not isinstance(shared, bool):
            raise invalid("shared", shared, "must be a bool")
        if limit is not None:
            if shared:
                raise invalid("limit", limit, "a lock is either shared or counted")
            request["mode"], request["limit"] = "MODE_COUNTED", _arguments.count("limit", limit)
            request["permits"] = 1 if permits is None else _arguments.count("permits", permits)
        elif permits is not None:
            raise invalid("permits", permits, "needs a limit")
        return Acquisition(self._keeper, request, math.inf if timeout is None else _arguments.seconds("timeout", timeout))

    def describe(self, name: str) -> Lock:
        """Returns who holds a lock and who waits for it."""
        return lock_of(self._call("Describe", {"name": _arguments.text("name", name, MAX_NAME)}, now() + CALL_TIMEOUT).body["lock"])

    def claim_time(self, job: str, planned: datetime) -> bool:
        """Returns True to one caller in the cluster for each run of a job. Pass the scheduled time, never the current one.

        After UnavailableError the run may be claimed with nobody to do it.
        """
        if not isinstance(planned, datetime) or planned.utcoffset() is None:
            raise invalid("planned", planned, "must be a datetime with a time zone")
        request = {"job": _arguments.text("job", job, MAX_NAME), "planned": planned.astimezone(timezone.utc).isoformat()}
        deadline = now() + CALL_TIMEOUT
        # A lost answer loses the run, so first find a replica that has a quorum: only that one says that a session is unknown.
        self._call("KeepAlive", PROBE, deadline, expect=("SESSION",))
        answer = self._call("ClaimTick", request, deadline, patience=CALL_TIMEOUT / 3)
        claimed = answer.body.get("claimed") is True
        if answer.repeated and not claimed:
            raise UnavailableError(f"job {job!r}: the run is claimed, perhaps by an attempt of this call whose answer was lost")
        return claimed

    def _call(self, method: str, fields: Json, deadline: float, patience: float = 0, expect: Container[str] = ()) -> Answer:
        keeper = self._keeper()

        def request() -> Json:
            keeper.check_open()
            return fields

        return keeper.transport.call(method, request, deadline, patience or keeper.transport.patience(), expect)

    def close(self) -> None:
        """Ends waits and holds, and waits up to 3.5 s for running blocks.

        Their locks are lost at once, and freed when they are left or expire.
        """
        self._keeper().close()

    def __enter__(self) -> "Client":  # noqa: PYI034 (Self needs Python 3.11)
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> "Client":  # noqa: PYI034 (Self needs Python 3.11)
        return self

    async def __aexit__(self, *_: object) -> None:
        await clean_up(self.close)
