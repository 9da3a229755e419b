"""Tasks and forked processes."""

import asyncio
import gc
import os
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from quorumlock import ClosedError, InvalidError, LostError
from service import GRANT, LEASE, PATIENCE, ServiceTest


class CallerTest(ServiceTest):
    def test_forked_process_shares_neither_holds_nor_numbers(self):
        warnings.filterwarnings("ignore", "This process .* is multi-threaded")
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
        start = threading.Thread.start

        def limited(thread):
            if thread.name == "quorumlock renewal":
                raise RuntimeError("can't start new thread")
            start(thread)

        with mock.patch("threading.Thread.start", limited), self.client.lock("a"):
            self.suspend(LEASE / 2)
            self.await_calls("KeepAlive")

    def test_close_ends_a_wait_beside_a_block(self):
        self.script["Acquire"] = [GRANT, lambda: self.await_calls("Release") or {}]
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
