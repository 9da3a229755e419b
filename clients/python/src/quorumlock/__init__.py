"""Distributed locks with fencing tokens: a client of quorumlock's lock service.

with client.lock("invoice/4711", timeout=5) as hold:
    pay(hold.token)  # hold.check() raises once the lock is lost
"""

from ._acquisition import Acquisition, Hold
from ._client import Client
from ._description import Claim, Lock
from ._errors import ClosedError, DeniedError, HeldError, InvalidError, LostError, QuorumlockError, RefusedError, UnavailableError

__all__ = [
    "Acquisition",
    "Claim",
    "Client",
    "ClosedError",
    "DeniedError",
    "HeldError",
    "Hold",
    "InvalidError",
    "Lock",
    "LostError",
    "QuorumlockError",
    "RefusedError",
    "UnavailableError",
]
