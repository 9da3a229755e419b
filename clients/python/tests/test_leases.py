"""When a hold ends, and what is sent then."""

import threading
import time
from unittest import mock

from quorumlock import ClosedError, LostError, _clock
from service import GRANT, HANG_UP, LEASE, NO_SESSION, NOT_HELD, PATIENCE, TOKEN, ServiceTest, refusal

DENIED = refusal(403, "permission_denied", "DENIED")


class LeaseTest(ServiceTest):
    def test_hold_ends_with_its_block(self):
        with self.client.lock("a") as hold:
            hold.check()
        self.assertEqual(hold.token, TOKEN)
        self.assertRaises(LostError, hold.check)
        self.use()
        self.client.close()
        self.assertEqual(self.sent("Acquire"), [1, 2])
        self.assertEqual(self.sent("Release"), [1, 2])
        self.assertEqual(self.sent("CloseSession", "session_id"), ["s1"])

    def test_suspend_counts(self):
        with self.loses("lease ran out"), self.client.lock("a") as hold:
            self.suspend(LEASE)
            self.assertRaises(LostError, hold.check)
        self.use()
        self.assertEqual(self.sent("Acquire", "session_id"), ["s1", "s2"])
        self.assertEqual(self.sent("Release", "session_id"), ["s2"])  # the first must expire, for its lock delay

    def test_clock_includes_suspend(self) -> None:
        self.doCleanups()
        self.assertEqual(_clock._read.args, (time.CLOCK_BOOTTIME,))

    def test_clock_that_goes_back_is_a_loss(self) -> None:
        with self.loses("clock went back"), self.client.lock("a") as hold:
            self.suspend(-LEASE)
            self.assertRaises(LostError, hold.check)
            self.suspend(LEASE)

    def test_frozen_time_module_does_not_extend_a_lease(self) -> None:
        self.script["OpenSession"] = [{"session_id": "s1", "numbered": True, "lease_ms": 500}] * 100
        self.script["KeepAlive"] = [DENIED] * 1000
        program = """
            import sys, threading
            from unittest import mock
            mock.patch.multiple("time", clock_gettime=lambda _: 1.0, monotonic=lambda: 1.0, time=lambda: 1.0).start()
            import quorumlock
            try:
                with quorumlock.Client(sys.argv[1]).lock("a") as hold:
                    while not threading.Event().wait(0.01):
                        hold.check()
            except quorumlock.LostError as error:
                print(error)
        """
        self.assertIn("the lease ran out", self.run_program(program))

    def test_short_fast_lease_wakes_the_session(self) -> None:
        with mock.patch("quorumlock._session.MAX_SLEEP", LEASE):
            self.use()
            self.script["Acquire"] = [lambda: self.suspend(LEASE / 25, {**GRANT, "lease_ms": LEASE * 100})]
            with self.client.lock("fast/a"):
                self.await_calls("Acquire", 3)
        self.assertEqual(self.sent("Acquire")[:3], [1, 2, 2])

    def test_lease_counts_from_before_the_request(self):
        self.script["KeepAlive"] = [lambda: self.suspend(LEASE * 0.4, {"lease_ms": LEASE * 1000})] + [DENIED] * 1000
        with self.loses(), self.client.lock("a") as hold:
            self.suspend(LEASE * 0.5)
            self.await_renewal()
            self.suspend(LEASE * 0.3)
            hold.check()
            self.suspend(LEASE * 0.3)
            self.assertRaises(LostError, hold.check)

    def test_late_renewal_stays_open_while_others_begin(self):
        self.client = self.new_client(replicas=5)
        self.script["KeepAlive"] = [lambda: self.await_calls("KeepAlive", 4) or {"lease_ms": LEASE * 1000}]
        self.script["KeepAlive"] += [lambda: self.await_calls("KeepAlive", 4) or DENIED] * 1000
        with self.client.lock("a") as hold:
            self.suspend(LEASE * 0.2)
            for count in range(1, 5):
                self.suspend(LEASE * 0.15)
                self.await_calls("KeepAlive", count)
            self.await_renewal()
            self.suspend(LEASE * 0.3)
            hold.check()
        self.assertEqual(len(set(self.sent("KeepAlive", "replica")[:4])), 4)

    def test_fast_lock_ends_with_its_session(self):
        self.script["Acquire"] = [{**GRANT, "lease_ms": LEASE * 9000}]
        with self.loses("lease ran out"), self.client.lock("fast/a"):
            self.suspend(LEASE)
        self.assertEqual(self.sent("Release"), [])

    def test_end_of_a_session_is_news_for_all_holds_unless_a_slot_says_so(self):
        self.script["Acquire"] = [GRANT, NO_SESSION]
        with self.loses("no longer has the session"), self.client.lock("a") as hold:
            self.use("fast/a")
            self.await_renewal()
            hold.check()
            self.await_calls("Release", 2)  # the failed claim is released in the background
            self.script["Release"] = [NO_SESSION]
            self.assertRaises(LostError, self.use, "b")
            self.assertRaises(LostError, hold.check)

    def test_fast_lock_has_its_own_lease(self):
        self.script["Acquire"] = [GRANT, {**GRANT, "lease_ms": LEASE * 250}]
        with self.client.lock("a") as strict:
            with self.loses("lease ran out"), self.client.lock("fast/a"):
                self.suspend(LEASE / 4)
            strict.check()
        self.client.close()
        self.assertEqual(self.sent("Release"), [1])
        self.assertEqual(self.sent("CloseSession"), [])  # either would skip the lock delay

    def test_fast_lock_is_lost_with_its_token(self):
        self.script["Acquire"] = [GRANT, {**GRANT, "token": str(TOKEN + 1)}]
        with self.loses(), self.client.lock("fast/a") as hold:
            self.suspend(LEASE / 2)
            self.await_loss(hold, "slot was lost")
        self.assertEqual(self.sent("Release"), [1])

    def test_stale_fast_grant_is_renewed_before_its_use(self):
        self.script["Acquire"] = [lambda: self.suspend(LEASE / 4, {**GRANT, "token": "1", "lease_ms": LEASE * 250})]
        self.assertEqual(self.use("fast/a").token, TOKEN)
        self.assertEqual(self.sent("Acquire"), [1, 1])

    def test_session_that_the_cluster_lacks(self):
        self.script["KeepAlive"] = [NO_SESSION]
        with self.loses(), self.client.lock("a") as hold:
            self.suspend(LEASE / 2)
            self.await_loss(hold, "no longer has the session")
        self.script["Acquire"] = [NO_SESSION]
        self.use()
        self.assertEqual(self.sent("Acquire", "session_id"), ["s1", "s2", "s3"])

    def test_forced_release_overtakes_the_grant(self):
        def late_grant():
            self.suspend(LEASE / 2)
            self.await_calls("Release")  # of the unknown claim, which is listed last
            return {**GRANT, "token": "1"}

        self.script["KeepAlive"] = [{"lease_ms": LEASE * 1000, "lost": [{"name": "a", "number": "1"}, {"name": "b", "number": "77"}]}]
        self.script["Acquire"] = [late_grant]
        self.assertEqual(self.use().token, TOKEN)
        self.await_calls("Release", 3)
        self.assertEqual(set(self.sent("Release")), {1, 2, 77})

    def test_release_reports_a_loss_unless_it_was_repeated(self):
        self.script["Release"] = [NOT_HELD, HANG_UP, NOT_HELD]
        self.assertRaisesRegex(LostError, "no longer had the hold", self.use)
        self.use()
        self.assertEqual(self.sent("Release"), [1, 2, 2])

    def test_release_goes_on_in_the_background(self):
        self.script["Release"] = [lambda: self.suspend(5, HANG_UP)] * 3
        self.use()
        self.await_calls("Release", 4)
        self.assertEqual(self.sent("Release"), [1] * 4)

    def test_loss_has_the_error_of_the_block_as_its_cause(self):
        with self.assertRaises(KeyError), self.client.lock("a"):
            raise KeyError
        self.assertEqual(self.sent("Release"), [1])
        with self.assertRaises(LostError) as caught, self.client.lock("a"):
            raise self.suspend(LEASE, KeyError())
        self.assertIsInstance(caught.exception.__cause__, KeyError)
        with self.assertRaises(KeyboardInterrupt), self.client.lock("a"):
            raise self.suspend(LEASE, KeyboardInterrupt())

    def test_close_frees_no_lock_in_use(self):
        with self.loses(), self.client.lock("a") as hold:
            self.client.close()
            self.assertRaisesRegex(LostError, "closed", hold.check)
            self.assertEqual(self.sent("Release") + self.sent("CloseSession"), [])
        self.assertEqual(self.sent("Release"), [1])
        self.assertRaises(ClosedError, self.use)
        self.assertRaises(ClosedError, self.client.describe, "a")

    def test_close_waits_for_a_block_that_stops(self):
        closing = threading.Thread(target=self.client.close)
        with self.loses("closed"), self.client.lock("a") as hold:
            closing.start()
            self.await_loss(hold, "closed")
        closing.join()
        self.assertEqual([method for method, _ in self.calls], ["OpenSession", "Acquire", "Release", "CloseSession"])

    def test_idle_session_leaves_no_thread(self):
        before = set(threading.enumerate())
        self.use()
        (renewing,) = (thread for thread in set(threading.enumerate()) - before if thread.name == "quorumlock lease")
        self.suspend(LEASE * 0.5)
        self.await_renewal()
        self.suspend(LEASE * 0.6)
        renewing.join(PATIENCE)
        self.assertFalse(renewing.is_alive())
        self.assertEqual(len(self.sent("KeepAlive")), 1)
