"""HTTP, TLS, timeouts, dead connections and the descriptor limit."""

import contextlib
import json
import socket
import ssl
import subprocess
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from unittest import mock

from quorumlock import Client, UnavailableError, _clock
from quorumlock._addresses import Addresses
from service import GRANT, HANG_UP, LEASE, PATIENCE, TOKEN, Handler, Server, ServiceTest, refusal

BODY = json.dumps(GRANT).encode()
OK = b"HTTP/1.1 200 OK\r\n"
SIZED = b"Content-Length: %d\r\n\r\n%s" % (len(BODY), BODY)
CHUNKED = b"TRANSFER-ENCODING: chunked\r\n\r\n5;a=b\r\n%s\r\n%X\r\n%s\r\n0\r\nA: b\r\n\r\n" % (BODY[:5], len(BODY) - 5, BODY[5:])


@contextlib.contextmanager
def mock_lookups(of_port, **behavior):
    """Mocks the lookups for one port only, because the clients of earlier tests may still be releasing their locks."""
    lookup, real = mock.Mock(**behavior), socket.getaddrinfo

    def dispatch(host, port, *args, **options):
        return (lookup if port == of_port else real)(host, port, *args, **options)

    with mock.patch("socket.getaddrinfo", dispatch):
        yield lookup


class ConnectionTest(ServiceTest):
    def test_framings(self) -> None:
        for parts, reused in [
            ([OK + SIZED], True),
            ([OK + CHUNKED], True),
            ([bytes([byte]) for byte in OK + CHUNKED], True),
            ([b"HTTP/1.1 103 Early Hints\r\nContent-Length: 1\r\n\r\n" + OK + SIZED], True),
            ([OK + b"Connection: Close\r\nConnection: a\r\n" + SIZED], False),
            ([b"HTTP/1.0 200 OK\r\n" + SIZED], False),
            ([OK + b"\r\n", BODY, HANG_UP], False),
            ([OK + SIZED + OK + SIZED], False),
        ]:
            with self.subTest(parts[0]):
                self.calls.clear()
                self.script["Acquire"] = [parts]
                self.assertEqual(self.use().token, TOKEN)
                self.assertEqual(len(self.sent("Acquire")), 1)
                self.assertEqual(self.sent("Acquire", "port") == self.sent("Release", "port"), reused)

    def test_malformed_responses(self) -> None:
        for raw, message in [
            (b"220 ready\r\n\r\n", "not valid HTTP/1.1: BadStatusLine"),
            (b"", "closed before the end"),
            (OK, "closed before the end"),
            (OK + SIZED[:10], "closed before the end"),
            (OK + b"Content-Length: %d\r\n\r\n" % 2**70, "closed before the end"),
            (OK + SIZED[:-1], "closed before the end"),
            (OK + CHUNKED[:-2], "closed before the end"),
            (OK + b"Content-Length: -1\r\n\r\n", "invalid Content-Length"),
            (OK + b"Content-Length: 1\r\n" + SIZED, "invalid Content-Length"),
            (OK + CHUNKED.replace(b"5;", b"-5;"), "invalid chunk size|not valid HTTP/1.1: IncompleteRead"),
            (OK + CHUNKED.replace(b"5;", b"4;"), "not valid HTTP/1.1: IncompleteRead"),
            (OK + b"a" * 100_000, "not valid HTTP/1.1: LineTooLong"),
            (OK + b"\r\n" + b" " * 300_000, "has more than"),
            (b"HTTP/1.1 103 Early Hints\r\n\r\n" * 10_000, "has more than"),
        ]:
            with (
                self.subTest(raw[:60]),
                mock.patch("quorumlock._transport.sleep", lambda _: self.suspend(15)),
                mock.patch("quorumlock._response.MAX_RESPONSE", 200_000),
            ):
                self.script["Describe"] = [[raw, HANG_UP]]
                self.assertRaisesRegex(UnavailableError, message, self.client.describe, "a")

    def test_call_whose_response_is_cut_off_may_have_worked(self) -> None:
        self.script["ClaimTick"] = [[OK, HANG_UP], {"claimed": False}]
        self.assertRaisesRegex(UnavailableError, "answer was lost", self.client.claim_time, "job", datetime.now(timezone.utc))

    def test_proxy_of_the_environment_is_not_used(self) -> None:
        with socket.socket() as refusing:
            refusing.bind(("127.0.0.1", 0))
            proxy = f"http://127.0.0.1:{refusing.getsockname()[1]}"
            with mock.patch.dict("os.environ", http_proxy=proxy, HTTP_PROXY=proxy, no_proxy="", NO_PROXY=""):
                self.client = self.new_client()
                self.assertEqual(self.use(timeout=0).token, TOKEN)

    def test_timeout_covers_the_whole_response(self) -> None:
        over = threading.Event()
        self.addCleanup(over.set)

        def trickle() -> bytes:
            over.wait(0.01)
            return self.suspend(1, b" ")

        self.script["Describe"] = [[OK + b"Content-Length: 1000\r\n\r\n"] + [trickle] * 1000] * 10
        with mock.patch("quorumlock._socket.now", _clock.now):
            self.assertRaisesRegex(UnavailableError, "timed out", self.client.describe, "a")

    def leave_idle_connections(self, count: int) -> None:
        together = threading.Barrier(count, timeout=PATIENCE)
        self.script["Release"] = [lambda: together.wait() < 0 or {}] * count
        with ThreadPoolExecutor(count) as pool:
            list(pool.map(self.use, ["a"] * count))

    def test_hedged_renewal_takes_a_new_connection(self) -> None:
        self.script["KeepAlive"] = [lambda: self.await_calls("KeepAlive", 2) or HANG_UP]
        with self.client.lock("a"), mock.patch("quorumlock._replica.MAX_IDLE_TIME", LEASE):
            self.leave_idle_connections(4)
            idle = self.sent("Release", "port")
            for count in 1, 2:
                self.suspend(LEASE * 0.35)
                self.await_calls("KeepAlive", count)
        self.assertEqual([port in idle for port in self.sent("KeepAlive", "port")[:2]], [True, False])

    def test_long_idle_connection_is_not_reused(self) -> None:
        self.use()
        self.suspend(30)
        self.use()
        self.assertEqual(len(set(self.sent("Acquire", "port"))), 2)

    def test_response_on_an_idle_connection_answers_no_call(self) -> None:
        idle, written = threading.Event(), threading.Event()
        stray = (OK + SIZED).replace(str(TOKEN).encode(), str(TOKEN + 1).encode())
        self.script["Release"] = [
            [OK + b"Content-Length: 2\r\n\r\n{}", lambda: idle.wait(PATIENCE) and stray, lambda: written.set() or b""]
        ]
        self.use()
        idle.set()
        written.wait(PATIENCE)
        self.suspend(1)
        self.assertEqual(self.use().token, TOKEN)

    def test_next_address_of_a_name_and_the_last_lookup(self) -> None:
        with socket.socket() as refusing:
            refusing.bind(("127.0.0.1", 0))
            found = [
                (socket.AF_INET, socket.SOCK_STREAM, 0, "", address) for address in (refusing.getsockname(), self.server.server_address)
            ]
            with mock_lookups(self.server.server_port, side_effect=[found, socket.gaierror(socket.EAI_AGAIN, "try again")]) as lookup:
                self.use(timeout=0)
                self.suspend(30)
                self.assertEqual(self.use(timeout=0).token, TOKEN)
        self.assertEqual(lookup.call_count, 2)

    def test_unavailable_server_is_left(self) -> None:
        unavailable = refusal(503, "unavailable", "NO_QUORUM")
        self.script["Acquire"] = [refusal(429, "resource_exhausted", "BUSY"), unavailable]
        self.use()
        ports = self.sent("Acquire", "port")
        self.assertEqual([port == ports[0] for port in ports], [True, True, False])

        other = Server(("127.0.0.1", 0), Handler)
        other.answer = mock.Mock(return_value=unavailable)
        threading.Thread(target=other.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(other.server_close)
        self.addCleanup(other.shutdown)
        self.client = self.new_client()
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", server.server_address) for server in (other, self.server)]
        with mock_lookups(self.server.server_port, return_value=found):
            self.use(timeout=0)
        self.assertEqual(other.answer.call_count, 1)

    def test_last_addresses_serve_while_a_lookup_hangs(self) -> None:
        over, ended = threading.Event(), threading.Event()
        self.addCleanup(over.set)

        def look_up(*_: object, **__: object) -> list[object]:
            if self.calls:
                over.wait(PATIENCE)
                ended.set()
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", self.server.server_address)]

        self.script["Acquire"] = [HANG_UP, HANG_UP]
        with mock_lookups(80, side_effect=look_up), Client("http://localhost/0") as client, client.lock("a"):
            self.assertFalse(ended.is_set())

    def test_connections_share_a_lookup_that_hangs(self) -> None:
        over, real = threading.Event(), socket.getaddrinfo
        self.addCleanup(over.set)
        hosts: list[str] = []

        def look_up(host: str, port: int, **_: object) -> object:
            hosts.append(host)
            over.wait(PATIENCE if len(hosts) > 1 else 0)
            return real("127.0.0.1", port, type=socket.SOCK_STREAM)

        addresses = Addresses("localhost", 1)
        with mock_lookups(1, side_effect=look_up):
            for _ in range(4):
                self.assertEqual(addresses.resolve(), [(socket.AF_INET, ("127.0.0.1", 1))])
        self.assertLessEqual(len(hosts), 2)

    def test_without_poll(self) -> None:
        program = """
            import select, sys, quorumlock
            del select.poll
            with quorumlock.Client(sys.argv[1]) as client, client.lock("a") as hold:
                print(hold.token)
        """
        self.assertEqual(int(self.run_program(program)), TOKEN)

    def test_tls(self) -> None:
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        with tempfile.TemporaryDirectory() as directory:
            command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=test"
            subprocess.run([*command.split(), "-addext", "subjectAltName=IP:127.0.0.1"], cwd=directory, capture_output=True, check=True)
            server.load_cert_chain(f"{directory}/cert", f"{directory}/key")
            trusting = ssl.create_default_context(cafile=f"{directory}/cert")
        accept = self.server.get_request

        def accept_tls() -> tuple[ssl.SSLSocket, object]:
            plain, address = accept()
            return server.wrap_socket(plain, server_side=True), address

        self.server.get_request = accept_tls
        url = self.url.replace("http", "https") + "/0"
        self.script["Acquire"] = [{**GRANT, "several records": "a" * 100_000}]
        with Client(url, ssl_context=trusting) as client, client.lock("a") as hold:
            self.assertEqual(hold.token, TOKEN)
        self.assertEqual(self.sent("Acquire"), [1])
        with Client(url, ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)) as client:
            self.assertRaisesRegex(UnavailableError, "CERTIFICATE_VERIFY_FAILED", client.describe, "a")

    def test_next_address_does_not_hide_a_tls_error(self) -> None:
        with socket.socket() as refusing:
            refusing.bind(("127.0.0.1", 0))
            found = [
                (socket.AF_INET, socket.SOCK_STREAM, 0, "", address) for address in (self.server.server_address, refusing.getsockname())
            ]
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, "CERTIFICATE_VERIFY_FAILED")
            with (
                mock_lookups(443, return_value=found),
                mock.patch.object(context, "wrap_socket", side_effect=error),
                Client("https://localhost", ssl_context=context) as client,
            ):
                self.assertRaisesRegex(UnavailableError, "CERTIFICATE_VERIFY_FAILED", client.describe, "a")

    def test_silent_peer_ends_the_handshake(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as silent, mock.patch("quorumlock._client.CALL_TIMEOUT", 0.2):
            client = Client(f"https://127.0.0.1:{silent.getsockname()[1]}", ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
            with client:
                self.assertRaisesRegex(UnavailableError, "timed out", client.describe, "a")

    def test_renewals_and_releases_work_at_the_descriptor_limit(self) -> None:
        self.script["Acquire"] = [GRANT] + [lambda: self.await_calls("Release") or GRANT] * 100
        program = """
            import os, resource, sys, threading, quorumlock

            def wait():
                with client.lock("a"):
                    pass

            def wait_for(condition):
                while not condition():
                    threading.Event().wait(0.005)

            client = quorumlock.Client(sys.argv[1])
            with client.lock("a") as hold:
                resource.setrlimit(resource.RLIMIT_NOFILE, (16, 16))
                for _ in range(20):
                    threading.Thread(target=wait, daemon=True).start()
                wait_for(lambda: "Too many open files" in str(client._keeper().transport.unavailable()))
                for _ in range(3):  # more renewals than spare descriptors
                    lease = hold._claim._session.lease
                    expires, lease.due, lease._next_hedge = lease.expires, 0, 0
                    hold._claim._session.alarm.wake_by(0)
                    wait_for(lambda: lease.expires > expires)
            os._exit(0)
        """
        self.run_program(program)
        self.assertGreaterEqual(len(self.sent("KeepAlive")), 3)
        self.assertEqual(self.sent("Release")[:1], [1])
