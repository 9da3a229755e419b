"""A worker in Python, with nothing but its standard library: quorumlock.v1.LockService as JSON."""

import itertools
import json
import sys
import time
import urllib.error
import urllib.request

service, ledger, rounds = sys.argv[1], sys.argv[2], int(sys.argv[3])


def call(method, **request):
    """Calls the service until it answers. A call that got no answer can be repeated."""
    while True:
        sent = time.monotonic()  # a lease counts from here
        try:
            body = json.dumps(request).encode()
            headers = {"Content-Type": "application/json"}
            with urllib.request.urlopen(urllib.request.Request(f"{service}/{method}", body, headers)) as answer:
                return json.load(answer), sent
        except urllib.error.HTTPError as error:
            if error.code < 500:
                failure = json.load(error)
                if failure["code"] == "failed_precondition":
                    return {}, sent  # the claim has ended, and the answer to the first try was lost
                raise SystemExit(f"{method}: {failure['code']}: {failure.get('message')}")
        except OSError:
            pass
        time.sleep(0.05)


session = call("OpenSession", client="worker.py", numbered=True)[0]["session_id"]
numbers = itertools.count(1)
done = 0
while done < rounds:
    claim = {"session_id": session, "name": "ledger", "number": next(numbers)}
    grant, sent = call("Acquire", **claim, wait_ms=10_000)
    while grant.get("waiting"):  # the same number keeps its place in the queue
        grant, sent = call("Acquire", **claim, wait_ms=10_000)
    if not grant.get("granted"):
        continue
    with open(ledger, "r+") as file:
        balance = int(file.readlines()[-1].split()[0])
        if time.monotonic() < sent + grant["lease_ms"] / 1000:  # or somebody else may have the lock
            file.write(f"{balance + 1} {grant['token']} python\n")
            done += 1
    call("Release", **claim)
call("CloseSession", session_id=session)
