"""What counts as an answer of the lock service."""

import contextlib
from datetime import datetime, timezone

from quorumlock import Client, QuorumlockError, RefusedError, UnavailableError
from service import GRANT, HANG_UP, LEASE, NOT_HELD, REASONS, TOKEN, ServiceTest, refusal

FOREIGN = [{"status": "ok"}, {}, [b"HTTP/1.1 200 OK\r\n\r\n[]", HANG_UP], "[" * 100_000]
PLANNED = datetime(2026, 12, 21, tzinfo=timezone.utc)


class AnswerTest(ServiceTest):
    def fresh_client(self) -> Client:
        self.calls.clear()
        self.client = self.new_client(replicas=3)
        return self.client

    def test_other_service_is_skipped(self) -> None:
        for i, foreign in enumerate([*FOREIGN, (404, {"code": "not_found"}), (400, {"code": "invalid_argument"})]):
            with self.subTest(i):
                self.script["OpenSession"] = [foreign]
                with self.fresh_client().lock("a") as hold:
                    self.assertEqual(hold.token, TOKEN)
                self.assertEqual(len(set(self.sent("OpenSession", "replica"))), 2)

    def test_hint_for_a_wrong_url_ends_with_the_first_answer(self) -> None:
        self.script["OpenSession"] = [(404, "404 page not found")]
        self.assertRaisesRegex(UnavailableError, "serves remote.NewHandler", self.use)
        self.use()
        self.script["Describe"] = [lambda: self.suspend(60, then=(503, "no quorum"))]
        self.assertRaisesRegex(UnavailableError, "HTTP 503: no quorum$", self.client.describe, "a")

    def test_each_call_checks_its_answer(self) -> None:
        grants = [{**GRANT, "token": "x"}, {**GRANT, "lease_ms": "1"}, {**GRANT, "granted": "false"}, {**GRANT, "slots": 1}]
        for method, answers, call in [
            ("Acquire", FOREIGN + grants, lambda: self.use(timeout=0)),
            ("Describe", [*FOREIGN, {"lock": {}}], lambda: self.client.describe("a")),
            ("ClaimTick", [*FOREIGN, {"claimed": "yes"}], lambda: self.client.claim_time("job", PLANNED)),
        ]:
            for i, answer in enumerate(answers):
                with self.subTest(method, answer=i):
                    self.script[method] = [answer]
                    self.assertRaisesRegex(UnavailableError, "HTTP 200", call)

    def test_other_service_renews_nothing(self) -> None:
        self.script["KeepAlive"] = [{"status": "ok"}]
        with self.fresh_client().lock("a") as hold:
            self.suspend(LEASE / 2)
            self.await_renewal()
            self.assertEqual(len(self.sent("KeepAlive")), 2)
            self.suspend(LEASE * 0.6)
            hold.check()

    def test_other_service_releases_nothing(self) -> None:
        self.script |= {"Release": [{"status": "ok"}], "KeepAlive": [{"status": "ok"}]}
        with self.fresh_client().lock("a"):
            pass
        self.assertEqual(len(set(self.sent("Release", "replica"))), 2)

    def test_new_field_in_the_answer_to_a_release_costs_one_probe(self) -> None:
        self.script |= {"Release": [{"added": 1}, {"added": 2}], "CloseSession": [{"added": 3}]}
        with self.fresh_client():
            self.use()
            self.use()
        self.assertEqual(self.sent("Release"), [1, 2])
        self.assertEqual((len(self.sent("KeepAlive")), len(self.sent("CloseSession"))), (1, 1))

    def test_release_may_have_worked_although_its_probe_failed(self) -> None:
        self.script |= {"Release": [{"added": 1}, NOT_HELD], "KeepAlive": [(401, "")]}
        with self.fresh_client().lock("a"):
            pass
        self.assertEqual(self.sent("Release"), [1, 1])

    def test_empty_answer_needs_a_verified_address(self) -> None:
        self.script["Release"] = [HANG_UP, NOT_HELD]
        self.script["KeepAlive"] = [{}]
        with self.fresh_client().lock("a"):
            pass
        foreign, replica = self.sent("KeepAlive", "replica")
        self.assertNotIn(foreign, self.sent("Release", "replica"))
        self.assertEqual(self.sent("Release", "replica")[-1], replica)

    def test_reasons_are_those_of_the_contract(self) -> None:
        for reason in REASONS.keys() - {"BUSY"}:
            with self.subTest(reason), self.assertRaises(QuorumlockError) as caught:
                self.script["Describe"] = [refusal(400, "failed_precondition", reason)]
                self.client.describe("a")
            self.assertEqual(caught.exception.reason, "" if reason == "UNSPECIFIED" else reason)

    def test_reason_is_read_from_the_value(self) -> None:
        unknown_fields = b"\x1a\x02\x08\x01" + b"\x25" + b"\xff" * 4 + b"\x29" + b"\xff" * 8
        status, body = refusal(429, "resource_exhausted", "QUOTA", unknown_fields + b"\x10\xdc\x0b")
        bare = body["details"][0]["value"]
        for value, reason, retry_after in [
            (bare, "QUOTA", 1.5),
            (bare + "=" * (-len(bare) % 4), "QUOTA", 1.5),
            ("CA", "", 0),
            (7, "", 0),
        ]:
            with self.subTest(value), self.assertRaises(RefusedError) as caught:
                details = [{"type": "other"}, {"type": "quorumlock.v1.Failure", "value": value, "debug": {"reason": "REASON_MODE"}}]
                self.script["Acquire"] = [(status, {**body, "details": details})]
                self.use()
            self.assertEqual((caught.exception.reason, caught.exception.retry_after), (reason, retry_after))

    def test_requests_name_the_protocol_version(self) -> None:
        with contextlib.closing(self.client):
            self.use()
        self.assertEqual({request["version"] for _, request in self.calls}, {"1"})
