"""Forks, signals and the end of a process."""

import os
import subprocess
import sys
import traceback
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest
from conftest import until

import fencepost
from fencepost import LockLostError, LockTakenError

SOURCE = str(Path(fencepost.__file__).parent)


def test_child_names_itself_and_leaves_the_parents_lease_alone(server, locks, name):
    def in_child():
        assert lease.is_lost
        with pytest.raises(LockLostError, match="parent process"):
            lease.release()
        with pytest.raises(LockTakenError):
            locks.acquire(name, wait=0.1, reentrant=True)
        with locks.hold(f"{name}:child") as own:
            assert f":{os.getpid()}:" in own.owner
        locks.close()

    with locks.hold(name) as lease:
        if (child := os.fork()) == 0:
            try:
                in_child()
                os._exit(0)
            finally:
                traceback.print_exc()
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        assert server.admin.keys(f"{name}*") == [name]
        assert not lease.is_lost


def test_exit_waits_for_a_release_in_the_background(server, name):
    program = f"""
import fencepost, redis, time
class Slow(redis.Redis):
    def execute_command(self, *words):
        time.sleep(0.2)
        return super().execute_command(*words)
fencepost.Locks(Slow(port={server.port})).acquire({name!r}).release_soon()
"""
    command = [sys.executable, "-c", program]
    ended = subprocess.run(command, cwd=Path(SOURCE).parent, capture_output=True, text=True)
    assert (ended.returncode, ended.stderr) == (0, "")
    assert not server.admin.exists(name)


def test_ctrl_c_in_any_function_leaves_no_lock(server, locks, name):
    """Python runs a signal's handler when a function begins or returns."""

    def interrupt(frame, event, _):
        is_ours = frame.f_code.co_filename.startswith(SOURCE)
        if is_ours and event in ("call", "c_return") and next(points) == chosen:
            raise KeyboardInterrupt

    locks.holders(name)
    for chosen in count():
        points = count()
        with suppress(KeyboardInterrupt):
            sys.setprofile(interrupt)
            with locks.hold(f"{name}:{chosen}", ttl=600):
                pass
        sys.setprofile(None)
        if next(points) <= chosen:
            break
    assert chosen > 50
    until(lambda: not server.admin.keys(f"{name}*"))
