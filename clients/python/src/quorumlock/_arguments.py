"""Checks of arguments. The replicas check the limits that depend on them."""

import math
import re
from urllib.parse import SplitResult, urlsplit

from ._errors import InvalidError

UINT32_MAX = 2**32 - 1
MAX_NAME, MAX_CLIENT, MAX_VALUE = 512, 256, 1024  # bytes


def invalid(what: str, value: object, rule: str) -> InvalidError:
    return InvalidError(f"invalid {what} {value!r:.80}: {rule}", "INVALID")


def text(what: str, value: object, max_bytes: int) -> str:
    if not isinstance(value, str) or re.search("[\ud800-\udfff]", value) or len(value.encode()) > max_bytes:
        raise invalid(what, value, f"must be a str of at most {max_bytes} bytes of UTF-8, without lone surrogates")
    return value


def count(what: str, value: object) -> int:
    if isinstance(value, bool) or not isinstance(value, int) or not 1 <= value <= UINT32_MAX:
        raise invalid(what, value, "must be an int from 1 to 2**32 - 1")
    return value


def seconds(what: str, value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not value >= 0:
        raise invalid(what, value, "must be a number of seconds, 0 or more")
    return value


def milliseconds(what: str, value: object) -> int:
    """Converts seconds for a field of a request."""
    converted = seconds(what, value) * 1000
    if converted > UINT32_MAX:
        raise invalid(what, value, "must be less than 49 days, in seconds")
    return math.ceil(converted)


def bearer(token: object) -> str:
    if not isinstance(token, str) or not re.fullmatch(r"[!-~]+", token.strip()):
        raise InvalidError(
            "invalid bearer_token: must be visible ASCII without a 'Bearer ' prefix, as a str or from a synchronous function",
            "INVALID",
        )
    return "Bearer " + token.strip()


def address(value: object) -> SplitResult:
    given = value.strip() if isinstance(value, str) else ""
    if "@" in given:  # so the error must not quote it
        raise InvalidError("invalid replica: the URL must have no user or password: use bearer_token", "INVALID")
    try:
        url = urlsplit(given.rstrip("/"))
        if (
            url.scheme in ("http", "https")
            and url.hostname
            and url.port != 0
            and re.fullmatch(r"[!-~]+", given)
            and not set(given) & set("?#,")
        ):
            url.hostname.encode("idna")  # as the socket will
            return url
    except ValueError:
        pass
    raise invalid("replica", value, 'must be one URL, such as "http://10.0.0.1:7100"')
