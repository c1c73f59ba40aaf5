"""A redis-py worker for workers.ts, which describes its interface."""

import os
import sys
import threading
import time
import uuid

from redis import Redis
from redis.cluster import ClusterNode, RedisCluster
from redis.sentinel import Sentinel


def connect(
    mode: str, address_list: str, master_name: str, timeout_ms: str = "1000"
) -> Redis | RedisCluster:
    pairs = (address.split(":") for address in address_list.split(","))
    addresses = [(host, int(port)) for host, port in pairs]
    login = {"username": "worker", "password": "secret"}
    if mode == "cluster":
        return RedisCluster(startup_nodes=[ClusterNode(*each) for each in addresses], **login)
    timeout = int(timeout_ms) / 1000
    if mode == "balancer":
        return Redis(*addresses[0], socket_timeout=timeout, **login)
    return Sentinel(addresses, socket_timeout=timeout).master_for(master_name, **login)


def work(client: Redis | RedisCluster) -> None:
    while True:
        start_ms = int(time.time() * 1000)
        key = f"{os.getpid()}-{uuid.uuid4()}"
        try:
            with client.lock(key, timeout=60, blocking=False):
                pass
            print("ok", start_ms, key, flush=True)
        except Exception as failure:
            print("failed", repr(failure), flush=True)
        time.sleep(0.1)


threading.Thread(target=work, args=[connect(*sys.argv[1:])], daemon=True).start()
sys.stdin.read()
os._exit(0)
