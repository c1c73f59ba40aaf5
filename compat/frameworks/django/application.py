"""A Django application with Celery. ../page-suite.ts has the protocol."""

import json
import os
import sys
from pathlib import Path
from runpy import run_path

import django
import redis
from celery import Celery
from celery_once import AlreadyQueued, QueueOnce
from django.conf import settings
from django.core.cache import cache, caches

BLOCKS = Path(__file__).parent / "dist"
URL = os.environ["REDIS_URL"]
CACHE = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}

names = run_path(BLOCKS / "1.python", {"CACHES": {"default": CACHE}, "CELERY_BROKER_URL": URL})
settings.configure(**{name: value for name, value in names.items() if name.isupper()})
django.setup()
app = Celery()
app.config_from_object("django.conf:settings", namespace="CELERY")
run_path(BLOCKS / "2.python", {"app": app})


@app.task(base=QueueOnce, name="report")
def report():
    return True


def queue_report():
    try:
        return report.delay()
    except AlreadyQueued:
        return False


def store():
    cache.set("greeting", "hello")
    return app.send_task("mail", queue="mail")


lock = redis.from_url(settings.LOCKS_URL).lock("report", timeout=300, blocking=False)
LOCK_CALLS = {
    "cache": {
        "lock": lambda: caches["locks"].add("report", "locked"),
        "unlock": lambda: caches["locks"].delete("report"),
    },
    "redis-py": {"lock": lock.acquire, "unlock": lambda: lock.release() or True},
    "once": {"lock": queue_report, "unlock": lambda: report.apply().get()},
}
CALLS = {"ready": lambda: True, "store": store, "clear": cache.clear, **LOCK_CALLS[sys.argv[1]]}

for line in sys.stdin:
    print(json.dumps(bool(CALLS[json.loads(line)[0]]())), flush=True)
