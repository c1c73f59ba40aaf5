"""The application's client: its library, pool, login and failures."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from unittest.mock import Mock

import pytest
import redis
import redis.asyncio
import valkey
from conftest import until
from redis.backoff import ConstantBackoff, NoBackoff
from redis.retry import Retry

import fencepost.asyncio
from fencepost import LockLostError, LockRefusedError, Locks

CLIENTS = {
    "RESP2": lambda port: redis.Redis(port=port, protocol=2),
    "decoding": lambda port: redis.Redis(port=port, decode_responses=True),
    "one connection": lambda port: redis.Redis(port=port, single_connection_client=True),
    "Sentinel": lambda port: redis.Sentinel([("127.0.0.1", port)]).master_for("mymaster"),
    "cluster": lambda port: redis.RedisCluster("127.0.0.1", port),
    "valkey": lambda port: valkey.Valkey(port=port),
    "valkey cluster": lambda port: valkey.ValkeyCluster("127.0.0.1", port),
}


def spy_on(client, before):
    """Calls `before` with the words of each command, as instrumentation would."""
    execute = client.execute_command

    def spy(*words, **options):
        before(words)
        return execute(*words, **options)

    client.execute_command = spy
    return client


@pytest.mark.parametrize("kind", CLIENTS)
def test_waiter_subscribes_and_gets_its_turn(cluster, name, kind):
    commands = []
    with (
        spy_on(CLIENTS[kind](cluster.port), commands.append) as client,
        Locks(client) as locks,
        ThreadPoolExecutor() as pool,
    ):
        with locks.hold([f"{{{name}}}", name]) as first:
            assert locks.holders(name)[0].owner == first.owner
            waiter = pool.submit(Context().run, locks.acquire, name, wait=30)
            until(lambda: any("NOTIFY" in each for each in commands))
        assert waiter.result().token > first.tokens[1]
        waiter.result().release()
    assert not cluster.admin.exists(name)


def test_user_without_subscribe_polls(server, name):
    commands, login = [], server.user("+klock +kextend +kunlock")
    server.admin.set(name, "rival", px=300)
    client = spy_on(redis.Redis(port=server.port, **login), commands.append)
    with client, Locks(client) as locks, locks.hold(name, wait=30):
        assert "QUEUE" in commands[1]
        assert not any("NOTIFY" in each for each in commands)


@pytest.mark.parametrize("pool_class", [redis.ConnectionPool, redis.BlockingConnectionPool])
def test_pool_of_two_extends_while_acquisitions_hang(server, name, events, pool_class):
    resume, hanging = threading.Event(), []

    def hang(words):
        if words[:2] == ("KLOCK", f"{name}:busy") and not resume.is_set():
            connection = client.connection_pool.get_connection()
            hanging.append(words)
            resume.wait()
            client.connection_pool.release(connection)

    def work():
        with locks.hold(f"{name}:busy", wait=60):
            pass

    client = redis.Redis.from_pool(pool_class(port=server.port, max_connections=2))
    locks = Locks(spy_on(client, hang), on_event=events.append)
    with client, locks, ThreadPoolExecutor(20) as pool, locks.hold(name, ttl=2):
        jobs = [pool.submit(work) for _ in range(20)]
        until(lambda: hanging and any(each.stage == "extend" for each in events))
        resume.set()
        assert len(hanging) == 1
        assert [each.result() for each in jobs] == [None] * 20


def test_loss_to_a_full_pool_names_the_setting(server, name):
    with redis.Redis(port=server.port, max_connections=1) as client, Locks(client) as locks:
        lease = locks.acquire(name, ttl=1)
        connection = client.connection_pool.get_connection()
        assert lease.wait_lost(20)
        client.connection_pool.release(connection)
        with pytest.raises(LockLostError, match="raise its max_connections"):
            lease.release()


def test_copy_overtakes_a_silent_extension(server, name, events):
    resume, extensions = threading.Event(), []

    def hang_once(words):
        if words[0] == "KEXTEND":
            extensions.append(words)
            if len(extensions) == 1:
                resume.wait()

    client = spy_on(redis.Redis(port=server.port), hang_once)
    with client, Locks(client, on_event=events.append) as locks, locks.hold(name, ttl=3):
        until(lambda: events[-1].stage != "acquire")
        resume.set()


@pytest.mark.parametrize("library", [redis, valkey])
def test_temporary_errors_of_each_library_cost_no_lease(server, name, events, library):
    errors = library.exceptions
    failures = {
        "KLOCK": [errors.ResponseError("UNCERTAIN maybe"), errors.BusyLoadingError("loading")],
        "KEXTEND": [errors.ConnectionError("Connection refused"), errors.TimeoutError()],
        "KUNLOCK": [errors.ClusterDownError("no leader"), errors.TryAgainError("later")],
    }

    def fail(words):
        if failures[words[0]]:
            raise failures[words[0]].pop()

    client = spy_on(library.from_url(f"redis://127.0.0.1:{server.port}"), fail)
    with client, Locks(client, on_event=events.append) as locks, locks.hold(name, ttl=2):
        until(lambda: events[-1].stage != "acquire")
    assert not any(failures.values())
    assert not server.admin.exists(name)


def test_race_for_the_nodes_of_a_cluster_client_is_temporary(server, name):
    no_primary = valkey.exceptions.ValkeyClusterException("No primary nodes found in the cluster")
    no_primary.__context__ = IndexError("list index out of range")
    failures = [no_primary, KeyError(1234)]

    def fail(_words):
        if failures:
            raise failures.pop()

    client = spy_on(valkey.Valkey(port=server.port), fail)
    with client, Locks(client) as locks, locks.hold(name):
        assert not failures


def test_wrong_password_is_no_outage_while_the_library_repeats_the_login(server, name):
    wrong = {"username": "nobody", "password": "wrong", "retry": Retry(ConstantBackoff(7), 1)}
    clients = [
        redis.Redis(port=server.port, **wrong),
        redis.Sentinel([("127.0.0.1", server.port)], sentinel_kwargs=wrong).master_for("mymaster"),
    ]
    with Locks(clients[0]) as plain, Locks(clients[1]) as sentinel, ThreadPoolExecutor() as pool:
        for call in [pool.submit(each.acquire, name) for each in (plain, sentinel)]:
            with pytest.raises(LockRefusedError, match="invalid username-password"):
                call.result()


def test_permanent_errors_are_refusals(server, cluster, name):
    nodes, once = [("127.0.0.1", server.port)], {"retry": Retry(NoBackoff(), 0)}
    wrong = {"username": "nobody", "password": "wrong"}
    for client, problem in [
        (redis.Redis(port=server.port, **wrong, **once), "invalid username-password"),
        (valkey.Valkey(port=server.port, **wrong), "invalid username-password"),
        (
            redis.Sentinel(nodes, sentinel_kwargs=wrong | once).master_for("mymaster"),
            "Authentication",
        ),
        (redis.Redis(port=server.port, **server.user("+get")), "no permissions"),
        (
            redis.Redis(port=server.port, ssl=True, ssl_ca_certs="missing.crt", **once),
            "No such file",
        ),
        (redis.RedisCluster("127.0.0.1", cluster.port), "slot"),
    ]:
        with client, Locks(client) as locks, pytest.raises(LockRefusedError, match=problem):
            locks.acquire([name, "other"], wait=20)


@pytest.mark.parametrize(
    "behavior",
    [{}, {"return_value": True}, {"side_effect": redis.ResponseError("unknown command 'klock'")}],
)
def test_client_without_a_real_server_is_refused(behavior):
    client = Mock(["execute_command"], execute_command=Mock(**behavior))
    with Locks(client) as locks:
        with pytest.raises(LockRefusedError, match="Fencepost server|unknown command"):
            locks.acquire("report", wait=600)
        with pytest.raises(LockRefusedError):
            locks.holders("report")


def test_client_of_the_other_form_is_refused():
    with pytest.raises(TypeError, match="use fencepost.asyncio.Locks"):
        Locks(redis.asyncio.Redis())
    with pytest.raises(TypeError, match="use fencepost.Locks"):
        fencepost.asyncio.Locks(redis.Redis())


@pytest.mark.parametrize("kind", ["cluster", "valkey cluster"])
def test_cluster_client_does_not_hide_a_recovery_period(cluster, name, kind, monkeypatch):
    def refuse(connection, *words, **options):
        if words[0] == "KLOCK":
            words = ("EVAL", "return redis.error_reply('TRYAGAIN the server has recovered')", 0)
        return send(connection, *words, **options)

    connection_class = (redis if kind == "cluster" else valkey).connection.AbstractConnection
    send = connection_class.send_command
    monkeypatch.setattr(connection_class, "send_command", refuse)
    with CLIENTS[kind](cluster.port) as client, Locks(client) as locks:
        with pytest.raises(
            redis.RedisError if kind == "cluster" else valkey.ValkeyError, match="TTL"
        ):
            client.execute_command("KLOCK", name, "test", 1000)
        with pytest.raises(LockRefusedError, match="has recovered"):
            locks.acquire(name)
