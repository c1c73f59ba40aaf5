import asyncio
import os
import re
import signal
import subprocess
import time
import uuid
from contextlib import contextmanager
from functools import wraps
from pathlib import Path

import pytest
import redis

from fencepost import Locks

PROGRAM = Path(__file__).parents[3] / "bin" / "fencepost.js"


class Server:
    def __init__(self, output):
        self.port = int(re.search(r"FENCEPOST_NODES=[\d.]+:(\d+)", output)[1])
        self.admin = redis.Redis(port=self.port, decode_responses=True, socket_timeout=30)
        self.pid = self.admin.info("server")["process_id"]

    def call(self, *words):
        return self.admin.execute_command(*words)

    def waiters(self, name):
        return (self.call("KGET", name) or {}).get("waiters", 0)

    def user(self, rules):
        """Returns the login of a new user."""
        name = uuid.uuid4().hex
        self.call("ACL", "SETUSER", name, "on", ">secret", "~*", *rules.split())
        return {"username": name, "password": "secret"}

    @contextmanager
    def frozen(self):
        os.kill(self.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self.pid, signal.SIGCONT)


def until(condition):
    end = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.005)


def in_loop(test):
    return wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


def run_server(*flags):
    command = ["node", PROGRAM, "dev", "--port", "0", *flags]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            server = Server(next(each for each in process.stdout if "FENCEPOST_NODES=" in each))
            with server.admin:
                yield server
        finally:
            process.terminate()
            process.communicate()


@pytest.fixture(scope="session")
def server():
    yield from run_server()


@pytest.fixture(scope="session")
def cluster():
    yield from run_server("--nodes", "3")


@pytest.fixture
def name():
    return uuid.uuid4().hex


@pytest.fixture
def events():
    return []


@pytest.fixture
def locks(server, events):
    with redis.Redis(port=server.port) as client, Locks(client, on_event=events.append) as locks:
        yield locks
