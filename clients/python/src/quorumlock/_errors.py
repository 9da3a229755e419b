"""The errors of the client."""


class QuorumlockError(Exception):
    """The base of all errors. reason is that of the lock service, such as "MODE", or empty."""

    def __init__(self, message: str, reason: str = "") -> None:
        super().__init__(message)
        self.reason = reason


class InvalidError(QuorumlockError, ValueError):
    """An argument breaks a rule."""


class HeldError(QuorumlockError):
    """The lock was not granted within the timeout. holder names a client that has it, and waiters counts its queue."""

    def __init__(self, message: str, holder: str = "", waiters: int = 0) -> None:
        super().__init__(message)
        self.holder = holder
        self.waiters = waiters


class LostError(QuorumlockError):
    """The lock may have another holder."""


class UnavailableError(QuorumlockError):
    """No replica served the call in time."""


class DeniedError(QuorumlockError):
    """The credentials were refused, or do not allow the call."""


class RefusedError(QuorumlockError):
    """The cluster refused the call, for the cause in reason. retry_after is in seconds, and 0 if unknown."""

    def __init__(self, message: str, reason: str = "", retry_after: float = 0) -> None:
        super().__init__(message, reason)
        self.retry_after = retry_after


class ClosedError(QuorumlockError):
    """The client was closed."""
