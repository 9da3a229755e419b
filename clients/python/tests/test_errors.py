"""Bad arguments, refusals and outages."""

import math
import pickle
import ssl
from datetime import datetime, timedelta, timezone
from unittest import mock

from quorumlock import Client, DeniedError, HeldError, InvalidError, RefusedError, UnavailableError
from service import HANG_UP, NO_SESSION, ServiceTest, refusal

PLANNED = datetime(2026, 12, 21, 1, tzinfo=timezone(timedelta(hours=1)))


class ErrorTest(ServiceTest):
    def test_bad_arguments_send_nothing(self):
        lock, url = self.client.lock, self.url
        for message, call in [
            ("replicas \\[\\]", lambda: Client([])),
            ("'127.0.0.1:7100': must be one URL", lambda: Client(["127.0.0.1:7100"])),
            ("must be one URL", lambda: Client(f"{url},{url}")),
            ("must be one URL", lambda: Client("http://127.0.0.1:port")),
            ("^(?!.*secret).*no user or password", lambda: Client("http://me:secret@127.0.0.1")),
            ("^(?!.*secret).*visible ASCII", lambda: Client(url, bearer_token="secret\r\nHost: a")),
            ("must begin with https", lambda: Client(url, ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))),
            ("ttl inf", lambda: Client(url, ttl=math.inf)),
            ("name 4711: must be a str", lambda: lock(4711)),
            ("lone surrogates", lambda: lock("\udc80")),
            ("at most 512 bytes", lambda: lock("é" * 257)),
            ("timeout -1", lambda: lock("a", timeout=-1)),
            ("timeout nan", lambda: lock("a", timeout=math.nan)),
            ("timeout .*number of seconds", lambda: lock("a", timeout=timedelta(seconds=1))),
            ("shared 'no'", lambda: lock("a", shared="no")),
            ("limit 0", lambda: lock("a", limit=0)),
            ("either shared or counted", lambda: lock("a", shared=True, limit=2)),
            ("permits 2: needs a limit", lambda: lock("a", permits=2)),
            ("time zone", lambda: self.client.claim_time("job", PLANNED.replace(tzinfo=None))),
        ]:
            with self.subTest(message):
                self.assertRaisesRegex(InvalidError, message, call)
        self.assertEqual(self.calls, [])

    def test_refusals(self):
        for answer, kind, message, fields in [
            ({"granted": False, "holder": "other", "waiters": 2}, HeldError, "held by 'other'", {"holder": "other", "waiters": 2}),
            (refusal(400, "invalid_argument", "INVALID"), InvalidError, "the cause", {"reason": "INVALID"}),
            (refusal(403, "permission_denied", "DENIED"), DeniedError, "the cause", {"reason": "DENIED"}),
            (refusal(400, "failed_precondition", "MODE"), RefusedError, "the cause", {"reason": "MODE"}),
            (refusal(429, "resource_exhausted", "QUOTA", b"\x10\xdc\x0b"), RefusedError, "the cause", {"retry_after": 1.5}),
            ((401, {"details": "expired"}), DeniedError, "HTTP 401", {}),
            ((404, "404 page not found"), UnavailableError, self.url + "/0: HTTP 404", {}),
            ((200, "<html>"), UnavailableError, "HTTP 200: <html>", {}),
        ]:
            with self.subTest(answer):
                self.script["Acquire"] = [answer]
                with self.assertRaisesRegex(kind, message) as caught:
                    self.use(timeout=0)
                error = pickle.loads(pickle.dumps(caught.exception))  # as a pool of processes returns it
                self.assertEqual({field: getattr(error, field) for field in fields}, fields)

    def test_transient_failures_keep_the_number(self):
        busy, ended = refusal(429, "resource_exhausted", "BUSY"), refusal(400, "failed_precondition", "CLAIM_ENDED")
        self.script["Acquire"] = [HANG_UP, (502, "bad gateway"), busy, {"granted": False, "waiting": True}, ended]
        self.use()
        self.assertEqual(self.sent("Acquire"), [1, 1, 1, 1, 1, 2])

    def test_claim_of_unknown_outcome_is_released(self):
        self.script["Acquire"] = [refusal(503, "unavailable", "NO_QUORUM")]
        with mock.patch("quorumlock._transport.sleep", lambda _: self.suspend(104)):
            self.assertRaisesRegex(UnavailableError, "HTTP 503: the cause", self.use, timeout=100)
        self.await_calls("Release")
        self.assertEqual(self.sent("Release"), [1])

    def test_short_timeout_leaves_time_to_fail_over(self):
        self.script["Acquire"] = [lambda: self.suspend(2, HANG_UP)]
        self.client = self.new_client(replicas=5)
        self.use(timeout=0.5)
        self.assertGreater(len(set(self.sent("Acquire", "replica"))), 1)

    def test_first_session_has_a_deadline(self):
        self.script["OpenSession"] = [lambda: self.suspend(15, HANG_UP)]
        self.assertRaisesRegex(UnavailableError, self.url, self.use)

    def test_session_without_numbers_is_not_used(self):
        self.script["OpenSession"] = [{"session_id": "s1", "lease_ms": 7000}]
        self.assertRaisesRegex(UnavailableError, "not an answer to OpenSession", self.use)

    def test_bearer_token_rotates(self):
        tokens = ["first\n"]
        self.client = self.new_client(bearer_token=lambda: tokens[-1])
        with self.client.lock("a"):
            tokens.append("second")
        self.assertEqual([request["authorization"] for _, request in self.calls], ["Bearer first", "Bearer first", "Bearer second"])
        tokens.clear()
        self.assertRaisesRegex(DeniedError, "IndexError", self.client.describe, "a")

    def test_run_whose_answer_was_lost(self):
        self.script["KeepAlive"] = [NO_SESSION] * 3
        self.script["ClaimTick"] = [{"claimed": False}, HANG_UP, {"claimed": True}, HANG_UP, {"claimed": False}]
        self.assertFalse(self.client.claim_time("job", PLANNED))
        self.assertTrue(self.client.claim_time("job", PLANNED))
        self.assertRaisesRegex(UnavailableError, "answer was lost", self.client.claim_time, "job", PLANNED)
        self.assertEqual(set(self.sent("ClaimTick", "planned")), {"2026-12-21T00:00:00+00:00"})
