"""The answers and errors of the lock service in the Connect protocol. An address may lead to any other service."""

import base64
import json
from collections.abc import Callable, Container, Iterator
from typing import Any

from ._description import lock_of
from ._errors import DeniedError, InvalidError, QuorumlockError, RefusedError, UnavailableError

Json = dict[str, Any]

REFUSALS = ("failed_precondition", "not_found", "resource_exhausted")
REASONS = {  # Failure.Reason of lock.proto
    1: "INVALID",
    2: "SESSION",
    3: "NOT_HELD",
    4: "MODE",
    5: "QUEUE_FULL",
    6: "QUOTA",
    7: "BUSY",
    8: "NO_QUORUM",
    9: "CLOSED",
    10: "DENIED",
    11: "TICK_AHEAD",
    12: "JOBS",
    13: "CLAIM_ENDED",
}
MALFORMED = (AttributeError, LookupError, TypeError, ValueError)


class Failure(Exception):
    """An attempt that another replica may serve. A permanent one points to a mistake in the configuration."""

    def __init__(self, message: str, permanent: type[QuorumlockError] | None = None, sent: bool = True) -> None:
        super().__init__(message)
        self.permanent = permanent
        self.may_have_effect = sent and not permanent


def _uint32(value: object) -> bool:
    return type(value) is int and 0 <= value < 2**32


def _uint64(value: object) -> bool:
    return isinstance(value, str) and 0 <= int(value) < 2**64


def _is_open_session(body: Json) -> bool:
    return isinstance(body["session_id"], str) and body["session_id"] != "" and _uint32(body["lease_ms"]) and body["numbered"] is True


def _is_acquire(body: Json) -> bool:
    if body["granted"] is True:
        return _uint64(body["token"]) and _uint32(body["lease_ms"]) and all(map(_uint32, body.get("slots", ())))
    return body["granted"] is False


def _is_keep_alive(body: Json) -> bool:
    return _uint32(body["lease_ms"]) and all(isinstance(lost["name"], str) and _uint64(lost["number"]) for lost in body.get("lost", ()))


# The replicas also write the fields that are zero. Each check may raise one of MALFORMED.
_IS_ANSWER: dict[str, Callable[[Json], object]] = {
    "OpenSession": _is_open_session,
    "KeepAlive": _is_keep_alive,
    "CloseSession": lambda _: True,
    "Acquire": _is_acquire,
    "Release": lambda _: True,  # like CloseSession it has no fields yet, so Transport verifies the address instead
    "Describe": lambda body: lock_of(body["lock"]),
    "ClaimTick": lambda body: isinstance(body["claimed"], bool),
}


def decode(method: str, status: int, raw: bytes, expect: Container[str], verified: bool) -> tuple[Json, str]:
    """Returns the body of an answer, or the reason of an expected refusal. verified says that the address is known as a lock service."""
    try:
        body = json.loads(raw.decode())
    except (ValueError, RecursionError):
        body = None
    if status == 200:
        try:
            if isinstance(body, dict) and _IS_ANSWER[method](body):
                return body, ""
        except MALFORMED:
            pass
        # The body is not quoted if it is JSON, which may have a session's id.
        raise Failure(f"HTTP 200: {_excerpt(raw) if body is None else f'not an answer to {method}'}", UnavailableError)
    if not isinstance(body, dict):
        body = {"message": _excerpt(raw)}
    detail, message = _detail(body), str(body.get("message", ""))
    code = body.get("code") if verified or detail is not None else None  # other services have the same codes
    reason = REASONS.get(detail.get(1, 0), "") if detail else ""
    if code == "invalid_argument":
        reason = "INVALID"  # a request that cannot be decoded has no details
    if reason in expect:
        return {}, reason
    if reason == "INVALID":
        raise InvalidError(message, reason)
    if reason == "DENIED":
        raise DeniedError(message, reason)
    if status in (401, 403):
        raise Failure(f"HTTP {status}: {message}", DeniedError)
    if code in REFUSALS and reason != "BUSY":
        raise RefusedError(message, reason, detail.get(2, 0) / 1000 if detail else 0)
    transient = detail or status >= 500 or status in (408, 429, 499)
    raise Failure(f"HTTP {status}: {message}", None if transient else UnavailableError)


def _excerpt(raw: bytes) -> str:
    return " ".join(raw[:200].decode(errors="replace").split())


def _detail(error: Json) -> dict[int, int] | None:
    """Returns the integer fields of the error's Failure by number. Connect forbids clients to depend on the JSON in "debug"."""
    try:
        for detail in error["details"]:
            if detail["type"] == "quorumlock.v1.Failure":
                value = detail.get("value", "")
                return dict(_varint_fields(base64.b64decode(value + "=" * (-len(value) % 4))))  # padding is optional
    except MALFORMED:
        pass
    return None


def _varint_fields(message: bytes) -> Iterator[tuple[int, int]]:
    """Yields the number and value of each varint field of a protobuf message, and skips the others."""
    position = 0
    while position < len(message):
        tag, position = _varint(message, position)
        number, wire_type = divmod(tag, 8)
        if wire_type == 0:
            value, position = _varint(message, position)
            yield number, value
        elif wire_type == 2:
            length, position = _varint(message, position)
            position += length
        else:
            position += {1: 8, 5: 4}[wire_type]
    if position > len(message):
        raise ValueError("the message is truncated")


def _varint(message: bytes, position: int) -> tuple[int, int]:
    value = 0
    for i, byte in enumerate(message[position : position + 10]):
        value |= (byte & 0x7F) << 7 * i
        if byte < 0x80:
            return value, position + i + 1
    raise ValueError("the varint is truncated or too long")
