import gc
import math
import os
import re
import socket
import threading
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from contextvars import Context, ContextVar, copy_context
from decimal import Decimal

import pytest
from conftest import until

from fencepost import (
    LockCancelledError,
    LockLostError,
    Locks,
    LocksClosedError,
    LockTakenError,
    NestedLockError,
)
from fencepost._protocol import RELEASE_SECONDS

UUID = r"[\da-f-]{36}"


@pytest.fixture
def pool():
    with ThreadPoolExecutor(20) as pool:
        yield pool


def stages(events):
    return [each.stage for each in events if each.stage != "extend"]


def test_block_holds_the_lock_until_its_end(server, locks, name, events):
    with locks.hold(name, ttl=Decimal(20), label="trace 7") as lease:
        assert re.fullmatch(
            rf"{socket.gethostname()}:{os.getpid()}:label\(trace 7\):{UUID}", lease.owner
        )
        assert [(each.owner, each.token) for each in locks.holders(name)] == [
            (lease.owner, lease.token)
        ]
        assert 10 < server.admin.ttl(name) <= 20
        assert not server.admin.set(name, "rival", nx=True)
    assert lease.is_lost
    assert locks.holders(name) == []
    assert stages(events) == ["wait", "acquire", "release"]


def test_exception_of_the_job_releases_and_hides_a_loss(server, locks, name):
    with pytest.raises(KeyError), locks.hold(name):
        raise KeyError
    assert not server.admin.exists(name)
    with pytest.raises(KeyError), locks.hold(name):
        server.admin.delete(name)
        raise KeyError


def test_another_thread_releases_a_handle_while_its_taker_waits_again(server, locks, name, pool):
    first = locks.acquire(name)
    with pytest.raises(LockTakenError, match="the caller itself holds it"):
        locks.acquire(name, reentrant=True)
    with pytest.raises(NestedLockError, match="detach"):
        locks.acquire(name, wait=5)
    first.detach()
    pool.submit(lambda: until(lambda: server.waiters(name)) or first.release())
    with locks.hold(name, wait=30) as second:
        assert second.token > first.token
        first.release()
        assert server.admin.get(name) == second.owner


def test_several_locks_have_a_token_each_and_are_lost_together(server, locks, name):
    names = [f"{name}:b", f"{name}:a"]
    with pytest.raises(LockLostError, match="by force"), locks.hold(names, ttl=2) as lease:
        assert lease.tokens == tuple(locks.holders(each)[0].token for each in names)
        server.admin.delete(names[1])
        assert lease.wait_lost(20)
    assert not server.admin.exists(*names)


def test_release_reveals_a_loss(server, locks, name, events):
    with pytest.raises(LockLostError, match="at its release"), locks.hold(name):
        server.admin.set(name, "rival")
    assert server.admin.get(name) == "rival"
    assert stages(events) == ["wait", "acquire", "lose", "release"]


def test_minimum_hold_outlasts_the_job_and_raises_the_ttl(server, locks, name):
    with locks.hold(name, min_hold=600):
        assert server.admin.ttl(name) > 500
    assert server.admin.ttl(name) > 500


def test_maximum_hold_frees_the_lock_of_an_abandoned_stream(server, locks, name, events):
    def stream():
        with locks.hold(name, ttl=1, max_hold=0.6):
            yield "chunk"

    response = stream()
    next(response)
    until(lambda: not server.admin.exists(name))
    assert stages(events) == ["wait", "acquire", "lose"]
    with pytest.raises(LockLostError, match="max_hold of 0.6 s"):
        next(response)


@pytest.mark.parametrize(
    "options",
    [
        {"names": ""},
        {"names": []},
        {"names": b"report"},
        {"names": ["a", "a"]},
        {"names": ["a", "b"], "shared": True},
        {"names": "a", "ttl": 0},
        {"names": "a", "ttl": math.inf},
        {"names": "a", "wait": -1},
        {"names": "a", "wait": math.nan},
        {"names": "a", "limit": 0},
        {"names": "a", "limit": True},
        {"names": "a", "max_hold": 0},
    ],
)
def test_bad_options_are_refused(locks, options):
    with pytest.raises(ValueError, match="must|twice|combined"):
        locks.hold(**options)


@pytest.mark.parametrize(
    ("outer", "inner"),
    [
        ({}, {}),
        ({}, {"shared": True}),
        ({}, {"limit": 2}),
        ({"shared": True}, {}),
        ({"shared": True}, {"reentrant": True}),
        ({"limit": 2}, {}),
        ({"limit": 1}, {"limit": 1}),
    ],
)
def test_thread_that_would_wait_for_itself_fails_at_once(locks, name, events, outer, inner):
    with locks.hold(name, **outer), pytest.raises(NestedLockError, match="reentrant=True"):
        locks.acquire(name, wait=math.inf, **inner)
    assert stages(events) == ["wait", "acquire", "wait", "fail", "release"]


@pytest.mark.parametrize("mode", [{"shared": True}, {"limit": 2}])
def test_second_read_lock_or_permit_works(locks, name, mode):
    with locks.hold(name, **mode), locks.hold(name, **mode):
        assert len(locks.holders(name)) == 2


def test_last_reentrant_call_releases(server, locks, name):
    with locks.hold([f"{name}:other", name]) as outer:
        with locks.hold(name, shared=True, reentrant=True) as inner:
            assert (inner.owner, inner.token) == (outer.owner, outer.tokens[1])
        assert inner.is_lost
        assert not outer.is_lost
        survivor = locks.acquire(name, reentrant=True)
    assert server.admin.get(name) == survivor.owner
    survivor.release()
    assert not server.admin.exists(name)


def test_reentrant_reader_passes_a_waiting_writer(server, locks, name, pool):
    with locks.hold(name, shared=True):
        writer = pool.submit(Context().run, locks.acquire, name, wait=30)
        until(lambda: server.waiters(name))
        with locks.hold(name, shared=True, reentrant=True):
            assert len(locks.holders(name)) == 1
    writer.result().release()


def test_reentrant_call_joins_neither_a_lost_lease_nor_a_stranger(server, locks, name):
    with pytest.raises(LockLostError), locks.hold(name, max_hold=0.2) as lease:
        with pytest.raises(LockTakenError):
            Context().run(locks.acquire, name, reentrant=True)
        lease.wait_lost()
        with pytest.raises(LockTakenError):
            locks.acquire(name, reentrant=True)


def test_pooled_thread_is_not_the_holder_of_a_stream_that_it_has_advanced(locks, name):
    def stream():
        with locks.hold(name):
            yield

    response = stream()
    copy_context().run(next, response)  # as Starlette does
    with pytest.raises(LockTakenError):
        copy_context().run(locks.acquire, name, reentrant=True)
    assert list(response) == []


def test_generator_joins_only_its_own_block(locks, name):
    def stream():
        with locks.hold(name, reentrant=True) as outer:
            while True:
                with locks.hold(name, reentrant=True) as inner:
                    yield inner.token == outer.token

    first = stream()
    assert next(first)
    with pytest.raises(NestedLockError):
        next(stream())
    with pytest.raises(NestedLockError):
        locks.acquire(name, reentrant=True)
    assert next(first)
    first.close()


def test_lease_that_may_have_been_passed_on_is_not_joined(locks, name):
    def enter_stack():
        with ExitStack() as stack:
            stack.enter_context(locks.hold(name))
            return stack.pop_all().close

    for take in (enter_stack, lambda: locks.acquire(name, reentrant=True).release):
        release = take()
        with pytest.raises(NestedLockError):
            locks.acquire(name, reentrant=True, wait=5)
        release()


def test_block_is_joined_through_the_applications_context_manager(locks, name):
    @contextmanager
    def locked():
        with locks.hold(name, reentrant=True) as lease:
            yield lease

    with locked() as outer, locked() as inner:
        assert inner.token == outer.token


def test_each_failed_wait_has_one_event(server, locks, name, events, pool):
    server.admin.set(name, "rival")
    with pytest.raises(LockTakenError):
        locks.acquire(name, wait=0.1)
    assert events[-1].seconds >= 0.1
    cancel = threading.Event()
    waits = [pool.submit(locks.acquire, name, wait=60, cancel=each) for each in (cancel, None)]
    until(lambda: server.waiters(name) == 2)
    cancel.set()
    assert isinstance(waits[0].exception(), LockCancelledError)
    locks.close()
    assert isinstance(waits[1].exception(), LocksClosedError)
    assert server.waiters(name) == 0
    assert sorted(stages(events)) == ["fail"] * 3 + ["wait"] * 3
    errors = [type(each.error) for each in events if each.stage == "fail"]
    assert errors == [LockTakenError, LockCancelledError, LocksClosedError]


def test_hook_has_the_callers_context_and_cannot_cost_the_lease(server, name, caplog):
    trace, seen, resume = ContextVar("trace"), [], threading.Event()

    def hook(event):
        seen.append((event.stage, trace.get()))
        if event.stage == "extend":
            resume.wait()
        raise KeyError

    trace.set(7)
    with Locks(server.admin, on_event=hook) as locks, locks.hold(name, ttl=1.5):
        until(lambda: seen.count(("extend", 7)) >= 2)
        resume.set()
    assert "on_event has failed" in caplog.text


def test_cancelling_leaves_a_frozen_node_and_closing_waits_for_the_release(server, locks, name):
    locks.holders(name)
    cancel = threading.Event()
    with server.frozen(), pytest.raises(LockCancelledError):
        threading.Timer(0.2, cancel.set).start()
        locks.acquire(name, cancel=cancel)
    locks.close()
    assert not server.admin.exists(name)


@pytest.mark.parametrize("delay", [0, 0.7], ids=["in the job", "in the release"])
def test_cancelled_job_that_returns_leaves_its_release_to_closing(server, locks, name, delay):
    cancel, began_at = threading.Event(), time.monotonic()
    with ExitStack() as outage, locks.hold(name, cancel=cancel):
        outage.enter_context(server.frozen())
        threading.Timer(delay, cancel.set).start()
    assert time.monotonic() < began_at + RELEASE_SECONDS
    locks.close()
    assert not server.admin.exists(name)


def test_running_job_keeps_its_lock_after_closing(server, locks, name, events):
    with locks.hold(name, ttl=1.5):
        locks.close()
        with pytest.raises(LocksClosedError):
            locks.acquire(name)
        until(lambda: events[-1].stage == "extend")
    assert not server.admin.exists(name)
    until(lambda: not any(each.name == "fencepost" for each in threading.enumerate()))


def test_no_finalizer_waits_for_a_frozen_node(server, locks, name):
    def stream():
        with locks.hold(f"{name}:stream"):
            yield

    class Resource:
        def __del__(self):
            self.lease.release()

    response, resource = stream(), Resource()
    next(response)
    resource.lease = locks.acquire(f"{name}:del")
    weakref.finalize(resource, locks.acquire(f"{name}:finalize").release)
    with server.frozen():
        began_at = time.monotonic()
        del response, resource
        assert time.monotonic() - began_at < 5  # A release would wait for ten seconds.
    with locks.hold([f"{name}:{each}" for each in ("stream", "del", "finalize")], wait=20):
        pass


def test_collector_in_the_packages_thread_delays_no_extension(server, locks, name, events):
    def stream(number):
        with locks.hold(f"{name}:{number}"):
            try:
                yield
            finally:
                threads.append(threading.current_thread().name)

    threads, threshold = [], gc.get_threshold()
    with locks.hold(name, ttl=3):
        gc.disable()
        for number in range(4):
            response = {"body": stream(number)}
            next(response["body"])
            response["request"] = response
        del response
        gc.set_threshold(1)
        gc.enable()
        while not threads:  # This loop allocates nothing, so another thread collects.
            time.sleep(0.01)
        gc.set_threshold(*threshold)
        events.clear()
        until(lambda: any(each.stage == "extend" for each in events))
    assert threads == ["fencepost"] * 4
    until(lambda: not server.admin.keys(f"{name}*"))


def test_single_try_after_a_closed_generator_gets_the_lock(locks, name):
    def stream():
        with locks.hold(name):
            yield

    for _ in range(10):
        assert next(stream()) is None


def test_finished_calls_are_collected(locks, name):
    with locks.hold(name) as lease:
        first = weakref.ref(lease)
    for _ in range(3):
        with locks.hold(name) as lease:
            pass
    until(lambda: gc.collect() >= 0 and first() is None)


def test_standby_is_marked_and_followers_see_each_leader(server, locks, name, pool):
    def stand_by():
        with locks.elect(name) as lease:
            assert re.fullmatch(rf".*:{os.getpid()}:election-candidate:{UUID}", lease.owner)
            assert next(leaders).token == lease.token

    leaders = locks.follow(name)
    with locks.elect(name, value="10.0.0.1:80 (é)\n"):
        assert next(leaders).value == "10.0.0.1:80 (é)\n"
        standby = pool.submit(Context().run, stand_by)
        until(lambda: server.waiters(name))
        assert server.call("KSTATS")["longest-wait-ms"] == 0
    standby.result()
    assert next(leaders) is None
    locks.close()
    assert list(leaders) == []
