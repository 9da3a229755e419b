"""Forked processes, with threads and with gevent."""

import importlib.util
import os
import signal
import threading
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from quorumlock import ClosedError, LostError
from service import GRANT, PATIENCE, ServiceTest


class ForkTest(ServiceTest):
    def setUp(self) -> None:
        super().setUp()
        warnings.filterwarnings("ignore", "This process .* is multi-threaded")

    def test_forked_process_shares_neither_holds_nor_numbers(self) -> None:
        inherited = self.client.lock("a")
        with inherited as hold:
            if (child := os.fork()) == 0:
                status = 1
                try:
                    self.assertRaisesRegex(LostError, "forked", hold.check)
                    self.assertRaises(LostError, inherited.__exit__, None, None, None)
                    self.use()
                    self.client.close()
                    status = 0
                finally:
                    os._exit(status)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            hold.check()
        self.assertEqual(self.sent("Acquire", "session_id"), ["s1", "s2"])
        self.assertEqual(self.sent("Release", "session_id"), ["s2", "s1"])
        self.assertEqual(self.sent("CloseSession", "session_id"), ["s2"])

    def fork_during_a_wait(self, child_raises: bool) -> None:
        """The parent stays in the signal handler until the child has exited, so the child could take the grant."""
        parent, forked, statuses = os.getpid(), threading.Event(), []

        def handler(*_: object) -> None:
            if child := os.fork():
                forked.set()
                statuses.append(os.waitpid(child, 0)[1])
                return
            signal.alarm(PATIENCE)  # so that a child that hangs does not outlive the test
            if child_raises:
                raise SystemExit

        def grant() -> dict[str, object]:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            forked.wait(PATIENCE)
            return GRANT

        self.script["Acquire"] = [grant]
        self.addCleanup(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, handler))
        status = 1
        try:
            with self.client.lock("a", timeout=0):
                self.assertEqual(statuses, [0])
                self.assertEqual(self.sent("Release"), [])
        except (SystemExit, ClosedError):
            self.assertNotEqual(os.getpid(), parent)
            status = 0
        finally:
            if os.getpid() != parent:
                os._exit(status)

    def test_exit_of_a_child_does_not_release_the_parents_wait(self) -> None:
        self.fork_during_a_wait(child_raises=True)

    def test_inherited_wait_ends(self) -> None:
        self.fork_during_a_wait(child_raises=False)

    def test_threads_of_a_child_share_one_session(self) -> None:
        together = threading.Barrier(2, timeout=PATIENCE)
        with (
            mock.patch("os.getpid", return_value=os.getpid() + 1),
            mock.patch("socket.gethostname", lambda: str(together.wait())),
            ThreadPoolExecutor(2) as pool,
        ):
            list(pool.map(self.use, "ab"))
            self.client.close()
        self.assertEqual(self.sent("Acquire", "session_id"), ["s1", "s1"])
        self.assertEqual(self.sent("CloseSession", "session_id"), ["s1"])

    def test_closed_client_stays_closed_in_a_child(self) -> None:
        self.client.close()
        with mock.patch("os.getpid", return_value=os.getpid() + 1):
            self.assertRaises(ClosedError, self.use)


@unittest.skipUnless(importlib.util.find_spec("gevent"), "needs gevent, which .ci/clients installs")
class GeventTest(ServiceTest):
    def test_greenlets_of_a_child_send_and_take_nothing(self) -> None:
        """The child has copies of a block, of a wait and of the renewals. The parent's greenlets stand still until it has exited."""
        self.script["Acquire"] = [GRANT, GRANT, lambda: self.await_calls("ClaimTick") or GRANT]
        self.script["Describe"] = [
            lambda: self.await_calls("Acquire", 3) or {"lock": {"name": "", "limit": 0, "holders": [], "waiters": []}}
        ]
        self.script["ClaimTick"] = [{"claimed": True}]
        program = """
            from gevent import monkey
            waitpid, fork = monkey.get_original("os", ["waitpid", "fork"])
            monkey.patch_all()
            import datetime, os, signal, sys, threading, gevent, quorumlock
            from quorumlock import _clock

            def use(name):
                try:
                    with client.lock(name):
                        leave.wait()
                    return "done"
                except quorumlock.QuorumlockError as error:
                    return type(error).__name__

            client, leave = quorumlock.Client(sys.argv[1]), threading.Event()
            with client.lock("fast/renewed"):
                jobs = [gevent.spawn(use, name) for name in "ab"]
                client.describe("both have asked")
                if (child := fork()) == 0:
                    signal.alarm(60)
                    gevent.reinit()
                    client.claim_time("lets the wait be granted", datetime.datetime.now(datetime.timezone.utc))
                    real = _clock._read
                    _clock._read = lambda: real() + 300  # the renewals are due
                    leave.set()
                    print(*(job.get() in ("LostError", "ClosedError") for job in jobs), flush=True)
                    for thread in set(threading.enumerate()) - {threading.current_thread()}:
                        thread.join()
                    os._exit(0)
                waitpid(child, 0)
                leave.set()
                print(*(job.get() for job in jobs))
        """
        self.assertEqual(self.run_program(program), "True True\ndone done\n")
        self.assertEqual(sorted(self.sent("Acquire")), [1, 2, 3])
        self.assertEqual(sorted(self.sent("Release")), [1, 2, 3])
        self.assertNotIn("s1", self.sent("KeepAlive", "session_id"))
