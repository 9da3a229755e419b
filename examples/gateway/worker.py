"""A worker in Python, with nothing but its standard library: quorumlock.v1.LockService as JSON."""

import itertools
import json
import sys
import time
import urllib.error
import urllib.request

service, ledger, rounds = sys.argv[1], sys.argv[2], int(sys.argv[3])


def call(method, done=None, **request):
    """Calls the service until it answers. The reason done says that an earlier try, whose answer was lost, took effect."""
    while True:
        sent = time.monotonic()  # a lease counts from here
        try:
            body = json.dumps(request).encode()
            headers = {"Content-Type": "application/json"}
            with urllib.request.urlopen(urllib.request.Request(f"{service}/{method}", body, headers), timeout=30) as answer:
                return json.load(answer), sent
        except urllib.error.HTTPError as error:
            if error.code < 500:
                failure = json.load(error)
                if done and any(detail["debug"].get("reason") == done for detail in failure.get("details", [])):
                    return {}, sent
                raise SystemExit(f"{method}: {failure['code']}: {failure.get('message')}")
        except OSError:
            pass
        time.sleep(0.05)


def acquire(claim, wait):
    """Waits for the lock for so many seconds. Each repeat keeps the place in the queue, and renews the session."""
    until = time.monotonic() + wait
    while True:
        left = max(0, int((until - time.monotonic()) * 1000))
        grant, sent = call("Acquire", "REASON_CLAIM_ENDED", **claim, wait_ms=left)
        if not grant.get("waiting"):
            return grant, sent


session = call("OpenSession", client="worker.py", numbered=True)[0]["session_id"]
numbers = itertools.count(1)
written = 0
while written < rounds:
    claim = {"session_id": session, "name": "ledger", "number": next(numbers)}
    grant, sent = acquire(claim, wait=10)
    if grant.get("granted"):  # the work is shorter than the lease, so it needs no KeepAlive
        with open(ledger, "r+") as file:
            balance = int(file.readlines()[-1].split()[0])
            if time.monotonic() < sent + grant["lease_ms"] / 1000:  # or somebody else may have the lock
                file.write(f"{balance + 1} {grant['token']} python\n")
                written += 1
    call("Release", "REASON_NOT_HELD", **claim)
call("CloseSession", "REASON_SESSION", session_id=session)
