"""The block in which a lock is held."""

import asyncio
import threading
import warnings
from collections.abc import Callable
from types import TracebackType

from ._claim import NumberedClaim
from ._clock import now
from ._errors import ClosedError, HeldError, InvalidError, LostError
from ._keeper import SessionKeeper
from ._protocol import Json
from ._threads import clean_up, in_thread
from ._transport import CALL_TIMEOUT, FAILOVER_TIME

GRACE = 1.0  # for the release of a wait that was given up


class Hold:
    """A granted lock. Pass token to your store with each write. slots are the permits of a counted lock, from 0."""

    def __init__(self, claim: NumberedClaim, grant: Json, acquisition: "Acquisition") -> None:
        self.name: str = claim.name
        self.token: int = int(grant["token"])
        self.slots: tuple[int, ...] = tuple(grant.get("slots", ()))
        self._claim = claim
        self._acquisition = acquisition  # whose finalizer would give the lock up

    def check(self) -> None:
        """Raises LostError once the lock is lost or released. It reads the clock, and sends nothing."""
        if cause := self._claim.loss():
            raise _lost(self.name, cause)

    def __repr__(self) -> str:
        return f"Hold(name={self.name!r}, token={self.token})"


def _lost(name: str, cause: str) -> LostError:
    return LostError(f"lock {name!r} is lost: {cause}")


class Acquisition:
    """The context manager that Client.lock returns, for one `with` or `async with`."""

    def __init__(self, keeper: Callable[[], SessionKeeper], request: Json, timeout: float) -> None:
        self._keeper = keeper
        self._request = request
        self._timeout = timeout
        self._entered = threading.Lock()
        self._claim: NumberedClaim | None = None
        self._cancelled = False
        self._in_task = False

    def __enter__(self) -> Hold:
        self._enter_once()
        return self._acquire()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        # An interrupt or a cancellation must reach its handler.
        if self._claim and (cause := self._claim.leave()) and (error is None or isinstance(error, Exception)):
            raise _lost(self._claim.name, cause) from error

    async def __aenter__(self) -> Hold:
        self._enter_once()
        try:
            hold = await in_thread(self._acquire)
        except (asyncio.CancelledError, GeneratorExit):
            self._cancelled = True  # before the claim is read: _acquire sets that first, and then reads this
            if self._claim:
                self._claim.abandon()
            raise
        self._in_task = True  # asyncio resumes an unreachable generator, whose block then runs after the finalizer
        return hold

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        self._in_task = False
        await clean_up(lambda: self.__exit__(kind, error, traceback))

    def __del__(self) -> None:
        # An exception from a signal handler can strike just outside the block, where no handler of ours would see it.
        if self._claim and self._claim.in_use and not self._in_task:
            self._claim.orphaned = True
            if not self._claim.loss():  # not a ResourceWarning, which Python hides by default
                message = f"lock {self._claim.name!r} is being released, since nothing refers to it: use `with`, or keep its Hold"
                warnings.warn(message, RuntimeWarning, stacklevel=2)
        if not self._entered.locked():
            warnings.warn(f"lock {self._request['name']!r} was never acquired: use `with` or `async with`", RuntimeWarning, stacklevel=2)

    def _enter_once(self) -> None:
        if not self._entered.acquire(blocking=False):
            raise InvalidError(f"lock {self._request['name']!r} was entered twice: call Client.lock for each block", "INVALID")

    def _acquire(self) -> Hold:
        keeper, until = self._keeper(), now() + self._timeout
        deadline = until + (FAILOVER_TIME if self._timeout else CALL_TIMEOUT)

        def check() -> None:
            keeper.check_open()
            if self._cancelled:
                raise ClosedError("the task was cancelled")

        while True:
            claim = self._claim = keeper.session(deadline, check).claim(self._request)
            try:
                grant = claim.acquire(until, deadline, check)
                check()
                return Hold(claim, grant, self)
            except HeldError:
                raise
            except LostError:
                claim.abandon()
            except BaseException:
                if release := claim.abandon():
                    release.join(max(min(deadline - now(), GRACE), 0))  # the error may end the process
                raise
