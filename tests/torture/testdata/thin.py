"""Drives the Python client for the scenarios in thin_*_test.go. thin_driver_test.go defines the protocol."""

import asyncio
import json
import os
import signal
import ssl
import sys
import threading
import time
from datetime import datetime, timezone

import quorumlock

LOOK_EVERY = 0.02

config = json.loads(sys.stdin.readline())
output = threading.Lock()
holds = {}  # by op, while the block runs and calls check()
leaving = {}  # by op
loop = asyncio.new_event_loop()


def now():
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC) - int(config["Begin"])


def tell(op, what, **fields):
    line = json.dumps({"Op": op, "What": what, "At": now(), **fields})
    with output:
        print(line, flush=True)


def fault(error):
    return {
        "Type": type(error).__name__ if isinstance(error, quorumlock.QuorumlockError) else f"untyped {type(error).__name__}",
        "Text": str(error),
        "Reason": getattr(error, "reason", ""),
        "Holder": getattr(error, "holder", ""),
        "Waiters": getattr(error, "waiters", 0),
    }


def look(op, hold):
    """Calls check(), and returns whether it passed."""
    before = now()
    try:
        hold.check()
    except quorumlock.LostError as error:
        tell(op, "lost", Error=fault(error))
        return False
    tell(op, "look", At=before, Till=now())
    return True


def request(order):
    timeout = order["Timeout"]
    return client.lock(
        order["Name"],
        timeout=None if timeout < 0 else timeout / 1000,
        shared=order["Shared"],
        limit=order["Limit"] or None,
        permits=order["Permits"] or None,
        lock_delay=order["LockDelay"] / 1000,
        value=order["Value"],
    )


def block(order, hold):
    """The body of a lock's block. It yields where it pauses, so that threads and tasks can share it."""
    op = order["Op"]
    alive = not order["Passive"]
    if alive:
        holds[op] = hold
    tell(op, "grant", Token=repr(hold.token), Slots=hold.slots)
    while True:
        alive = alive and look(op, hold)
        if leaving[op].is_set():
            holds.pop(op, None)
            return
        yield


def lock(order):
    if order["Task"]:
        return asyncio.run_coroutine_threadsafe(lock_in_task(order), loop).result()
    with request(order) as hold:
        for _ in block(order, hold):
            leaving[order["Op"]].wait(LOOK_EVERY)
    return {}


async def lock_in_task(order):
    async with request(order) as hold:
        for _ in block(order, hold):
            await asyncio.sleep(LOOK_EVERY)
    return {}


def describe(order):
    def claims(some):
        return [
            {"Client": c.client, "Token": repr(c.token), "Mode": c.mode, "Slots": c.slots, "Value": c.value, "Since": c.since.isoformat()}
            for c in some
        ]

    found = client.describe(order["Name"])
    return {"Lock": {"Name": found.name, "Limit": found.limit, "Holders": claims(found.holders), "Waiters": claims(found.waiters)}}


def claim(order):
    return {"Claimed": client.claim_time(order["Name"], datetime.fromtimestamp(order["Planned"], timezone.utc))}


def close(_):
    client.close()
    return {}


def stop(order):
    """Stops the process. Once it continues, check() is the first thing that this thread calls."""
    open_holds = list(holds.items())
    passed = []
    signal.pthread_kill(threading.get_ident(), signal.SIGSTOP)
    for op, hold in open_holds:
        try:
            hold.check()
            passed.append(op)
        except quorumlock.LostError:
            pass
    return {"Checked": len(open_holds), "Passed": passed}


def obey(order):
    try:
        result = {"lock": lock, "describe": describe, "claim": claim, "close": close, "stop": stop}[order["Do"]](order)
    except Exception as error:  # noqa: BLE001 (the test judges its type)
        result = {"Error": fault(error)}
    tell(order["Op"], "done", **result)


context = None
if config["CA"]:
    context = ssl.create_default_context(cafile=config["CA"])
    if config["Cert"]:
        context.load_cert_chain(config["Cert"], config["Key"])
client = quorumlock.Client(
    config["Replicas"], name=config["Name"], ttl=config["TTL"] / 1000, bearer_token=config["Bearer"] or None, ssl_context=context
)
threading.Thread(target=loop.run_forever, daemon=True).start()
for line in sys.stdin:
    order = json.loads(line)
    if order["Do"] == "leave":
        leaving[order["Op"]].set()
    else:
        leaving[order["Op"]] = threading.Event()
        threading.Thread(target=obey, args=(order,), daemon=True).start()
os._exit(0)  # the test is gone, and blocks may still be open
