"""A WSGI application that takes a lock while it loads, and so before its server forks."""

import os

if os.environ.get("PATCH_FIRST"):
    from gevent import monkey

    monkey.patch_all()

import json

import redis

from fencepost import Locks

locks = Locks(redis.Redis(port=int(os.environ["LOCK_PORT"])))
with locks.hold("migrations"):
    loader = os.getpid()


def application(environ, start_response):
    try:
        with locks.hold(environ["PATH_INFO"][1:], ttl=600):
            outcome = "ran"
    except Exception as error:
        outcome = type(error).__name__
    body = json.dumps({"outcome": outcome, "pid": os.getpid(), "loader": loader}).encode()
    start_response("200 OK", [("Content-Length", str(len(body))), ("Connection", "close")])
    return [body]
