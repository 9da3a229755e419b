"""Uses the lock service over gRPC. The first address is that of a proxy, the others are those of replicas."""

import sys
import threading
import time

import grpc

import lock_pb2 as pb
import lock_pb2_grpc

replicas = [lock_pb2_grpc.LockServiceStub(grpc.insecure_channel(address)) for address in sys.argv[1:]]
turn = 0


def any_replica():
    global turn
    turn += 1
    return replicas[turn % len(replicas)]


def fails(code, reason, call, request):
    try:
        call(request)
    except grpc.RpcError as error:
        assert error.code() == code, error
        details = dict(error.trailing_metadata())["grpc-status-details-bin"]
        assert b"quorumlock.v1.Failure" in details and bytes([8, reason]) in details, details
        return
    raise AssertionError(f"{request} succeeded")


session = any_replica().OpenSession(pb.OpenSessionRequest(client="client.py", ttl_ms=300_000, numbered=True)).session_id
other = any_replica().OpenSession(pb.OpenSessionRequest(client="other", ttl_ms=300_000, numbered=True)).session_id
grant = any_replica().Acquire(pb.AcquireRequest(session_id=session, number=1, name="python/a"))
assert grant.granted and grant.token > 0 and grant.lease_ms >= 210_000, grant
again = any_replica().Acquire(pb.AcquireRequest(session_id=session, number=1, name="python/a"))
assert again.token == grant.token, again
refused = any_replica().Acquire(pb.AcquireRequest(session_id=other, number=1, name="python/a"))
assert not refused.granted and refused.holder == "client.py", refused

fast = pb.AcquireRequest(session_id=session, number=2, name="fast/python", tier="fast")
tokens = {any_replica().Acquire(fast).token for _ in range(6)}
assert len(tokens) == 1 and 0 not in tokens, tokens
assert any_replica().Acquire(pb.AcquireRequest(session_id=other, number=2, name="fast/python")).holder == "client.py"
any_replica().Release(pb.ReleaseRequest(session_id=session, number=2, name="fast/python", token=tokens.pop()))
assert any_replica().Acquire(pb.AcquireRequest(session_id=other, number=3, name="fast/python")).granted

events = any_replica().Watch(pb.WatchRequest(prefix="python/"))
for event in events:
    if event.kind == pb.WatchResponse.KIND_SYNCED:
        break

waited = []
waiter = threading.Thread(target=lambda: waited.append(
    any_replica().Acquire(pb.AcquireRequest(session_id=other, number=4, name="python/a", wait_ms=120_000))))
waiter.start()
assert next(events).kind == pb.WatchResponse.KIND_QUEUED
assert any_replica().KeepAlive(pb.KeepAliveRequest(session_id=session)).lease_ms >= 210_000
any_replica().Release(pb.ReleaseRequest(session_id=session, number=1, name="python/a", token=grant.token))
waiter.join()
assert waited[0].granted and waited[0].token > grant.token, waited
events.cancel()

# A wait outlives its call, until the caller releases it.
call = any_replica().Acquire.future(pb.AcquireRequest(session_id=session, number=3, name="python/a", wait_ms=120_000))
while len(any_replica().Describe(pb.DescribeRequest(name="python/a")).lock.waiters) == 0:
    time.sleep(0.01)
call.cancel()
any_replica().Release(pb.ReleaseRequest(session_id=session, number=3, name="python/a"))
assert len(any_replica().Describe(pb.DescribeRequest(name="python/a")).lock.waiters) == 0

release = pb.ReleaseRequest(session_id=session, number=1, name="python/a", token=grant.token)
fails(grpc.StatusCode.FAILED_PRECONDITION, pb.Failure.REASON_NOT_HELD, any_replica().Release, release)
fails(grpc.StatusCode.INVALID_ARGUMENT, pb.Failure.REASON_INVALID, any_replica().Acquire, pb.AcquireRequest(session_id=session))
fails(grpc.StatusCode.INVALID_ARGUMENT, pb.Failure.REASON_INVALID, any_replica().OpenSession, pb.OpenSessionRequest())
any_replica().CloseSession(pb.CloseSessionRequest(session_id=session))
fails(grpc.StatusCode.NOT_FOUND, pb.Failure.REASON_SESSION, any_replica().KeepAlive, pb.KeepAliveRequest(session_id=session))
assert [any_replica().ClaimTick(pb.ClaimTickRequest(job="python", tick=1)).claimed for _ in range(3)] == [True, False, False]
print("all is well")
