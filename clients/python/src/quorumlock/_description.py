"""What Client.describe returns."""

from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any, Literal


@dataclass(frozen=True)
class Claim:
    """A hold or a wait. The token of a wait is 0."""

    client: str
    token: int
    mode: Literal["exclusive", "shared", "counted"]
    slots: tuple[int, ...]
    value: str
    since: datetime


@dataclass(frozen=True)
class Lock:
    """The state of a name. The next waiter is first. Claims that do not fit into an answer are only counted."""

    name: str
    limit: int
    holders: tuple[Claim, ...]
    waiters: tuple[Claim, ...]
    omitted_holders: int
    omitted_waiters: int


def lock_of(fields: dict[str, Any]) -> Lock:
    holders, waiters = (tuple(map(_claim_of, fields[key])) for key in ("holders", "waiters"))
    return Lock(fields["name"], fields["limit"], holders, waiters, fields.get("omitted_holders", 0), fields.get("omitted_waiters", 0))


def _claim_of(fields: dict[str, Any]) -> Claim:
    whole, _, fraction = fields["since"].removesuffix("Z").partition(".")  # Python 3.10 parses neither Z nor nanoseconds
    since = datetime.fromisoformat(whole).replace(microsecond=int(fraction[:6].ljust(6, "0")), tzinfo=timezone.utc)
    mode = fields["mode"].removeprefix("MODE_").lower()
    return Claim(fields["client"], int(fields["token"]), mode, tuple(fields["slots"]), fields["value"], since)
