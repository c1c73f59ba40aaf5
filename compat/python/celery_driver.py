"""One process of a Django application with Celery. compat/suites/framework-suite.ts has the protocol."""

import json
import sys

from celery import Celery
from celery_once import AlreadyQueued, QueueOnce
from django.conf import settings
from django.core.cache import cache

URL = f"redis://127.0.0.1:{sys.argv[1]}/0"
LOCK = "report-lock"

settings.configure(
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}}
)
# The test carries each message to a worker, so that it can choose the machine and lose a job.
app = Celery(broker="memory://")
app.conf.ONCE = {"backend": "celery_once.backends.Redis", "settings": {"url": URL}}


@app.task(base=QueueOnce, name="export")
def export(account):
    return True


@app.task(name="warm-up")
def warm_up():
    """Celery imports much of itself during its first task, which can outlast a short lease."""
    return True


def start():
    warm_up.delay()
    return warm_up.apply(take_message()).get()


def dispatch(seconds):
    try:
        export.apply_async((7,), once={"timeout": seconds})
    except AlreadyQueued:
        return None
    return take_message()


def take_message():
    with app.connection() as connection, connection.SimpleQueue("celery") as queue:
        message = queue.get_nowait()
        message.ack()
        return message.payload[0]


CALLS = {
    "ready": start,
    "dispatch": dispatch,
    "work": lambda args: export.apply(args).get(),
    "lock": lambda seconds: cache.add(LOCK, "locked", seconds),
    "unlock": lambda: cache.delete(LOCK) or True,
    "touch": lambda seconds: cache.touch(LOCK, seconds),
    "clear": cache.clear,
}

for line in sys.stdin:
    call, *arguments = json.loads(line)
    print(json.dumps(CALLS[call](*arguments)), flush=True)
