"""Forks and greenlets. The arguments are a function's name, a port, and what gevent patches."""

import sys

if sys.argv[3] != "nothing":
    from gevent import monkey

    monkey.patch_all(thread=sys.argv[3] == "everything")

import io
import os
import threading
import traceback
import warnings

import gevent
import redis

from fencepost import LockError, Locks

# Python warns of every fork among threads, which is the subject of these cases.
warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning)

port = int(sys.argv[2])
observer, locks = redis.Redis(port=port), Locks(redis.Redis(port=port))


def keep_lock_if_child_exits():
    with locks.hold("job") as lease:
        if os.fork() == 0:
            sys.exit(not lease.is_lost)
        assert os.wait()[1] == 0
        assert observer.exists("job")
        assert not lease.is_lost


def fork_among_busy_threads():
    def work(name):
        try:
            while not is_done:
                run_job(name)
        except Exception as error:
            errors.append(error)
        if os.getpid() != parent:
            threading.Event().wait()  # If an inherited thread ends, Python prints a KeyError.

    def in_child():
        for _ in range(3):
            run_job(f"child:{os.getpid()}")
            try:
                run_job("taken")
                raise AssertionError("a job has run under another owner's lock")
            except LockError:
                pass

    observer.execute_command("KLOCK", "taken", "test", 600_000)
    is_done, errors, parent = False, [], os.getpid()
    threads = [threading.Thread(target=work, args=(f"thread:{at}",)) for at in range(4)]
    for thread in threads:
        thread.start()
    for _ in range(30):
        pid = os.fork()
        if pid == 0:
            is_done = True  # gevent's threads have survived.
            exit_after(in_child)
        assert os.waitpid(pid, 0)[1] == 0
    is_done = True
    for thread in threads:
        thread.join()
    assert errors == []
    assert observer.keys() == [b"taken"]


def serve_waiting_greenlet():
    def work():
        with locks.hold("job", wait=10):
            gevent.sleep(0.2)

    gevent.joinall([gevent.spawn(work) for _ in range(5)], raise_error=True)
    locks.close()
    assert observer.keys() == []


def wake_greenlet_at_loss():
    try:
        with locks.hold("job", ttl=1) as lease:
            gevent.spawn_later(0.1, observer.execute_command, "KFORCE", "job")
            assert lease.wait_lost(20)
        raise AssertionError("the loss wasn't reported")
    except LockError:
        pass


def refuse_partial_patch():
    try:
        run_job("job")
        raise AssertionError("the job has run")
    except RuntimeError as error:
        assert "patch_all" in str(error)


def run_job(name):
    with locks.hold(name, ttl=600, wait=0):
        pass


def exit_after(function):
    # Under gevent, any thread that was starting during the fork prints a KeyError in the child.
    errors, sys.stderr = sys.stderr, io.StringIO()
    try:
        function()
        os._exit(0)
    except BaseException:
        sys.stderr = errors
        traceback.print_exc()
        os._exit(1)


globals()[sys.argv[1]]()
print("passed")
