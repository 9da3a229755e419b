"""Tasks, threads, finalizers and signal handlers."""

import asyncio
import contextlib
import copy
import gc
import itertools
import pickle
import signal
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from quorumlock import Client, ClosedError, InvalidError, LostError
from quorumlock._response import read_response
from service import GRANT, LEASE, PATIENCE, ServiceTest


def no_threads() -> contextlib.AbstractContextManager[object]:
    """Puts the client at its limit of threads."""
    start = threading.Thread.start

    def limited(thread: threading.Thread) -> None:
        if thread.name.startswith("quorumlock"):
            raise RuntimeError("can't start new thread")
        start(thread)

    return mock.patch("threading.Thread.start", limited)


class CallerTest(ServiceTest):
    def test_waiting_tasks_block_neither_the_loop_nor_a_release(self):
        tasks, released = 40, threading.Event()  # more than the default executor has threads
        self.script["Acquire"] = [GRANT] + [lambda: released.wait(PATIENCE) and GRANT] * 1000
        self.script["Release"] = [lambda: released.set() or {}]

        async def wait():
            async with self.client.lock("a", shared=True) as hold:
                hold.check()

        async def main():
            async with self.client.lock("a"):
                waits = [asyncio.create_task(wait()) for _ in range(tasks)]
                await asyncio.to_thread(self.await_calls, "Acquire", tasks + 1)
            await asyncio.gather(*waits)

        asyncio.run(main())
        self.assertEqual(set(self.sent("Release")), set(range(1, tasks + 2)))

    def test_cancelled_task_releases_its_claim(self):
        self.script["Acquire"] = [lambda: self.await_calls("Release") or GRANT]

        async def wait():
            async with self.client.lock("a"):
                self.fail("it was cancelled")

        async def main():
            task = asyncio.create_task(wait())
            await asyncio.to_thread(self.await_calls, "Acquire")
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task

        asyncio.run(main())
        self.await_calls("Release")
        self.assertEqual(set(self.sent("Release") + self.sent("Acquire")), {1})

    def test_hold_that_missed_its_block_is_released(self):
        hold = self.client.lock("a").__enter__()  # as if a signal handler had raised before __exit__ could run
        self.suspend(LEASE * 0.4)
        self.await_renewal()
        hold.check()
        with self.assertWarnsRegex(RuntimeWarning, "'a' is being released"):
            del hold
        self.suspend(LEASE * 0.4)
        self.await_calls("Release")
        self.assertEqual(self.sent("Release"), [1])

    def test_collected_task_keeps_its_lock_until_its_block_is_left(self):
        async def items():
            async with self.client.lock("a") as hold:
                try:
                    yield
                finally:
                    self.suspend(LEASE / 2)
                    await asyncio.to_thread(self.await_renewal)
                    checks.append(hold.check())

        async def main():
            cycle = [items()]
            cycle.append(cycle)
            await anext(cycle[0])
            del cycle
            gc.collect()
            await asyncio.to_thread(self.await_calls, "Release")
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

        checks = []
        asyncio.run(main())
        self.assertEqual(checks, [None])

    def test_renewal_needs_no_further_thread(self):
        with self.client.lock("a"), no_threads():
            self.suspend(LEASE / 2)
            self.await_calls("KeepAlive")

    def test_fast_hold_needs_no_further_thread(self) -> None:
        self.use()
        with no_threads(), self.client.lock("fast/a"):
            self.suspend(LEASE / 2)
            self.await_calls("Acquire", 3)
        self.assertEqual(self.sent("Acquire")[:3], [1, 2, 2])

    def test_tasks_release_their_claims_at_the_thread_limit(self) -> None:
        self.script["Acquire"] = [GRANT, lambda: self.await_calls("Release", 2) or GRANT]

        async def wait() -> None:
            async with self.client.lock("a"):
                self.fail("it was cancelled")

        async def main(limit: contextlib.ExitStack) -> None:
            async with self.client.lock("a"):
                task = asyncio.create_task(wait())
                await asyncio.to_thread(self.await_calls, "Acquire", 2)
                limit.enter_context(no_threads())
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task

        with contextlib.ExitStack() as limit:
            asyncio.run(main(limit))
            self.await_calls("Release", 2)
        self.assertEqual(self.sent("Release")[:2], [1, 2])

    def test_other_event_loop_starts_nothing(self) -> None:
        with mock.patch("threading.Thread.start") as start:
            self.assertRaisesRegex(RuntimeError, "no running event loop", self.client.lock("a").__aenter__().send, None)
        start.assert_not_called()

    def test_async_with_closes_the_client_beside_the_loop(self) -> None:
        loop_ran = threading.Event()

        async def main() -> None:
            loop = asyncio.get_running_loop()
            self.script["CloseSession"] = [lambda: loop.call_soon_threadsafe(loop_ran.set) and loop_ran.wait(PATIENCE) and {}]
            async with self.client as client, client.lock("a"):
                pass
            self.assertTrue(loop_ran.is_set())

        asyncio.run(main())
        self.assertRaises(ClosedError, self.use)

    def test_finalizer_may_use_the_client_at_any_line(self) -> None:
        """From Python 3.12 on, the collector can close a generator between any two lines of the client."""

        def rows(client: Client) -> Iterator[None]:
            with client.lock("fast/rows"):
                yield

        def interrupted_at(line: int) -> bool:
            generator, lines = rows(self.client), itertools.count()
            next(generator)

            def trace(frame, event, _):
                if event == "line" and next(lines) == line:
                    generator.close()
                return trace if frame.f_globals["__name__"].rpartition(".")[2] in ("_session", "_claim", "_lease", "_alarm") else None

            sys.settrace(trace)
            try:
                self.use("fast/a")
            finally:
                sys.settrace(None)
            generator.close()
            return next(lines) > line

        done = []
        thread = threading.Thread(target=lambda: done.extend(itertools.takewhile(interrupted_at, itertools.count())), daemon=True)
        thread.start()
        thread.join(PATIENCE)
        self.assertFalse(thread.is_alive(), "deadlock")
        self.assertGreater(len(done), 20)
        self.assertEqual(set(self.sent("Release")), set(self.sent("Acquire")))

    def test_finalizer_may_take_a_lock_while_the_session_opens(self) -> None:
        names = ["inner"]

        def bearer_token() -> str:
            if names:
                self.use(names.pop(), timeout=0)
            return "token"

        self.client = self.new_client(bearer_token=bearer_token)
        self.use("outer")
        self.client.close()
        self.assertEqual(self.sent("Acquire", "name"), ["inner", "outer"])
        self.assertEqual(sorted(self.sent("CloseSession", "session_id")), ["s1", "s2"])

    def test_error_of_a_signal_handler_ends_a_wait(self) -> None:
        def interrupt() -> dict[str, object]:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            self.await_calls("Release")
            return GRANT

        self.addCleanup(signal.signal, signal.SIGUSR1, signal.getsignal(signal.SIGUSR1))
        for error in TimeoutError("time is up"), ConnectionResetError("shutting down"):
            with self.subTest(error):
                self.calls.clear()
                self.script["Acquire"] = [interrupt]
                signal.signal(signal.SIGUSR1, mock.Mock(side_effect=error))
                self.assertRaisesRegex(type(error), str(error), self.use)
                self.await_calls("Release")

    def test_error_of_a_signal_handler_ends_the_wait_for_a_chunk(self) -> None:
        socket = mock.Mock()
        socket.receive.side_effect = [b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", ValueError("time is up")]
        self.assertRaisesRegex(ValueError, "time is up", read_response, socket, PATIENCE)

    def test_keyboard_interrupt_is_not_lost_at_any_line_of_a_response(self) -> None:
        def interrupted_at(line: int) -> bool:
            lines = itertools.count()

            def trace(frame, event, _):
                if event == "line" and next(lines) == line:
                    raise KeyboardInterrupt
                return trace if frame.f_globals["__name__"] in ("http.client", "quorumlock._response") else None

            self.script["Describe"] = [{"lock": {"name": str(line), "limit": line, "holders": [], "waiters": []}}]
            sys.settrace(trace)
            try:
                lock = self.client.describe("a")
            except KeyboardInterrupt:
                self.await_calls("Describe", line + 1)
                return True
            finally:
                sys.settrace(None)
            self.assertLessEqual(next(lines), line, "the interrupt was lost")
            self.assertEqual(lock.limit, line, "it is the answer to an interrupted call")
            return False

        self.assertGreater(len(list(itertools.takewhile(interrupted_at, itertools.count()))), 50)

    def test_process_exits_amid_the_response_to_a_renewal(self) -> None:
        over = threading.Event()
        self.addCleanup(over.set)
        self.script["KeepAlive"] = [[b"HTTP/1.1 200 OK\r\n", lambda: over.wait(2 * PATIENCE) and b""]] * 10
        self.script["Release"] = [lambda: self.await_calls("KeepAlive") or {}]
        program = """
            import sys, quorumlock
            with quorumlock.Client(sys.argv[1]).lock("a") as hold:
                session = hold._claim._session
                session.lease.due = session.lease._next_hedge = 0
                session.alarm.wake_by(0)
        """
        self.run_program(program)
        self.assertTrue(self.sent("KeepAlive"))

    def test_pickle_says_what_to_do(self) -> None:
        client = self.new_client(bearer_token="secret")
        self.assertRaisesRegex(TypeError, "create a Client in each process", pickle.dumps, client)
        with copy.copy(client).lock("a") as hold:
            hold.check()

    def test_close_ends_a_wait_beside_a_block(self):
        self.script["Acquire"] = [GRANT, lambda: self.await_calls("Release") or {"granted": False}]
        with ThreadPoolExecutor(2) as pool, self.loses("closed"), self.client.lock("a"):
            wait = pool.submit(self.use)
            self.await_calls("Acquire", 2)
            pool.submit(self.client.close)
            self.assertRaises(ClosedError, wait.result, PATIENCE)
            self.assertEqual(set(self.sent("Release")), {2})

    def test_task_learns_of_a_loss(self):
        async def main():
            async with self.client.lock("a"):
                self.suspend(LEASE)

        self.assertRaises(LostError, asyncio.run, main())

    def test_one_block_for_each_call(self):
        lock = self.client.lock("a")
        with lock as hold:
            self.assertRaisesRegex(InvalidError, "entered twice", lock.__enter__)
            hold.check()

    def test_lock_without_a_block_warns(self):
        self.assertWarnsRegex(RuntimeWarning, "never acquired", lambda: bool(self.client.lock("a")))
