"""A scripted lock service and a clock to move, for orders of events that real replicas seldom produce."""

import base64
import contextlib
import json
import re
import subprocess
import sys
import textwrap
import threading
import time
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from unittest import mock

import quorumlock
from quorumlock import _clock

LEASE = 600  # seconds, so that it ends only when a test moves the clock
PATIENCE = 60
TOKEN = 2**63 + 1
GRANT = {"granted": True, "token": str(TOKEN), "lease_ms": LEASE * 1000}
HANG_UP = object()
CONTRACT = Path(__file__).parents[3] / "remote/proto/quorumlock/v1/lock.proto"
REASONS = {name: int(number) for name, number in re.findall(r"REASON_(\w+) = (\d+);", CONTRACT.read_text())}


def refusal(status: int, code: str, reason: str, other_fields: bytes = b"") -> tuple[int, dict[str, Any]]:
    value = base64.b64encode(bytes([1 << 3, REASONS[reason]]) + other_fields).decode().rstrip("=")
    details = [{"type": "quorumlock.v1.Failure", "value": value}]
    return status, {"code": code, "message": "the cause", "details": details}


NO_SESSION = refusal(404, "not_found", "SESSION")
NOT_HELD = refusal(400, "failed_precondition", "NOT_HELD")


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request |= {"replica": self.path.split("/")[1], "authorization": self.headers["Authorization"]}
        request |= {"version": self.headers["Connect-Protocol-Version"], "port": self.client_address[1]}
        answer = self.server.answer(self.path.rpartition("/")[2], request)
        if answer is HANG_UP:
            self.close_connection = True
            return
        if isinstance(answer, list):
            for part in answer:
                if part is HANG_UP:
                    self.close_connection = True
                else:
                    self.wfile.write(part() if callable(part) else part)
            return
        status, body = answer if isinstance(answer, tuple) else (200, answer)
        raw = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(raw)))
        self.end_headers()
        self.wfile.write(raw)

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *_):
        """Clients hang up."""


class ServiceTest(unittest.TestCase):
    """script[method] lists the next answers, or functions that return them. After those, every call succeeds.

    An answer is a body, a status with a body, HANG_UP, or a list of the parts of a raw response.
    """

    def setUp(self):
        self.script, self.calls, self.changed, self.suspended = {}, [], threading.Condition(), 0
        server = self.server = Server(("127.0.0.1", 0), Handler)
        server.answer = self.answer
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.url = f"http://127.0.0.1:{server.server_port}"

        real = _clock._read
        # Sockets keep the real clock. Otherwise a script that moves the clock would race with the client's wait for its answer.
        for patch in [
            mock.patch("quorumlock._socket.now", real),
            mock.patch("quorumlock._clock._read", lambda: real() + self.suspended),
            mock.patch("quorumlock._session.MAX_SLEEP", 0.02),
        ]:
            patch.start()
            self.addCleanup(patch.stop)
        self.client = self.new_client()

    def new_client(self, replicas=1, **options):
        client = quorumlock.Client([f"{self.url}/{i}" for i in range(replicas)], **options)
        self.addCleanup(client.close)
        return client

    def answer(self, method, request):
        with self.changed:
            self.calls.append((method, request))
            self.changed.notify_all()
            if self.script.get(method):
                answer = self.script[method].pop(0)
            elif request.get("session_id", "").startswith("probe"):
                answer = NO_SESSION
            else:
                session = {"session_id": f"s{len(self.sent('OpenSession'))}", "numbered": True, "lease_ms": LEASE * 1000}
                answer = {"OpenSession": session, "KeepAlive": {"lease_ms": LEASE * 1000}, "Acquire": GRANT}.get(method, {})
        return answer() if callable(answer) else answer

    def sent(self, method, field="number"):
        return [request.get(field) for called, request in self.calls if called == method]

    def await_calls(self, method, count=1):
        with self.changed:
            self.assertTrue(self.changed.wait_for(lambda: len(self.sent(method)) >= count, PATIENCE), f"{method}: {self.calls}")

    @contextlib.contextmanager
    def loses(self, cause=""):
        """A failed assertion in the block would be the cause of the error."""
        with self.assertRaisesRegex(quorumlock.LostError, cause) as caught:
            yield
        self.assertIsNone(caught.exception.__cause__)

    def await_loss(self, hold, cause):
        deadline = time.monotonic() + PATIENCE
        with self.assertRaisesRegex(quorumlock.LostError, cause):
            while time.monotonic() < deadline:
                hold.check()
                time.sleep(0.005)

    def await_renewal(self):
        """Waits until the client has read the answer to its first KeepAlive."""
        self.await_calls("KeepAlive")
        for thread in threading.enumerate():
            if thread.name == "quorumlock renewal" and thread.is_alive():
                thread.join(PATIENCE)

    def suspend(self, seconds, then=None):
        self.suspended += seconds
        return then

    def run_program(self, source: str, *arguments: str) -> str:
        """Runs a process that has the service's URL as its first argument, and returns its output."""
        command = [sys.executable, "-c", textwrap.dedent(source), f"{self.url}/0", *arguments]
        result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout

    def use(self, name="a", **options):
        with self.client.lock(name, **options) as hold:
            return hold
