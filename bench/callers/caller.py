"""One caller of the job "thin". It answers each order on standard input with one line, as child.go expects."""

import itertools
import json
import sys
import time


def thin_client(addresses):
    import quorumlock

    client = quorumlock.Client(["http://" + address for address in addresses])
    return (lambda name: client.lock(name, timeout=5)), "thin client"


def redis_py(addresses):
    import redis

    host, port = addresses[0].rsplit(":", 1)
    client = redis.Redis(host, int(port))
    return (lambda name: client.lock(name, timeout=30, blocking_timeout=5)), "redis-py " + redis.__version__


def pairs(lock, names, seconds):
    cpu, began = time.process_time(), time.monotonic()
    for count, name in enumerate(itertools.cycle(names), 1):
        with lock(name):
            pass
        took = time.monotonic() - began
        if took >= seconds:
            return {"pairs_per_s": count / took, "caller_cpu_us_per_pair": 1e6 * (time.process_time() - cpu) / count}


def main():
    lock, about = {"python": thin_client, "redis-py": redis_py}[sys.argv[1]](sys.argv[2:])
    about += ", Python " + sys.version.split()[0]
    for line in sys.stdin:
        order = json.loads(line)
        print(json.dumps({"Text": about, "Values": pairs(lock, order["Names"], order["For"] / 1e9)}), flush=True)


main()
