"""Threads for work that must not block its caller."""

import asyncio
import concurrent.futures
import threading
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def try_start(name: str, work: Callable[[], object]) -> threading.Thread | None:
    """Returns None if the process is at its limit of threads, or is exiting."""
    thread = threading.Thread(target=work, name=f"quorumlock {name}", daemon=True)
    try:
        thread.start()
    except RuntimeError:
        return None
    return thread


def in_thread(work: Callable[[], T]) -> "asyncio.Future[T]":
    """Starts a thread of its own. In a pool, waits could take all threads and starve the release that they wait for.

    Without a thread or a running asyncio loop, it raises RuntimeError and work does not run.
    """
    loop = asyncio.get_running_loop()
    future: concurrent.futures.Future[T] = concurrent.futures.Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 (the task raises it)
            future.set_exception(error)

    threading.Thread(target=run, name="quorumlock call", daemon=True).start()
    return asyncio.wrap_future(future, loop=loop)


async def clean_up(work: Callable[[], None]) -> None:
    """Runs work in a thread if it can. Otherwise it blocks the event loop, which is better than a lock that stays held."""
    try:
        done = in_thread(work)
    except RuntimeError:
        done = None
    if done is None:
        work()
    else:
        await done
