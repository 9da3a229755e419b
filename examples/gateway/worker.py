"""Adds to a ledger until its standard input ends: python3 worker.py LEDGER URL..."""

import os
import sys
import threading
from contextlib import suppress

import quorumlock

ledger, *replicas = sys.argv[1:]
stdin = threading.Thread(target=os.read, args=(0, 1), daemon=True)
stdin.start()

number = 1
with suppress(KeyboardInterrupt), quorumlock.Client(replicas, name="worker.py") as client:
    while stdin.is_alive():
        try:
            with client.lock("ledger", timeout=5) as hold, open(ledger, "r+") as file:
                balance = int(file.readlines()[-1].split()[0])
                hold.check()
                print(balance + 1, hold.token, "python", number, file=file, flush=True)
                print(number, flush=True)
                number += 1  # here, since leaving the block can raise LostError after the write
        except (quorumlock.LostError, quorumlock.HeldError, quorumlock.UnavailableError) as error:
            print(f"python: {error}", file=sys.stderr)  # an entry that was not written keeps its number for the next try
