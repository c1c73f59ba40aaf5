"""The commands of a call, for threads and asyncio alike.

The numbers are those of the rules in Fencepost's "The contract of a lock client", which also has
their reasons.
"""

import math
import re
import uuid
from collections.abc import Callable
from contextvars import Context
from functools import partial
from typing import Any

from fencepost._calls import Call, Holder
from fencepost._engine import OUTAGE_SECONDS, Command, Engine, Rank, Routine, Steps, logger, now
from fencepost._errors import (
    LockCancelledError,
    LockError,
    LockOutageError,
    LockRefusedError,
    LocksClosedError,
    LockTakenError,
    is_temporary,
)

RELEASE_SECONDS = 10
# A caller that is cancelled, or has got no lock, waits this long for its release.
BRIEF_SECONDS = 0.5
FOLLOW_SECONDS = 1
# Fewer late tokens may be due to a failover, or to a pause of this process.
_LATE_TOKENS_MAX = 3


def run_call(call: Call, listener: Listener) -> Steps[None]:
    try:
        yield from _acquire(call, listener)
    except LockError as error:
        call.error = error
    finally:
        listener.remove(call)
    call.decided.set()
    may_hold = call.last_command is not None
    if call.tokens:
        yield from _keep(call)
        call.ended.set()
        # After a loss, the job still gets the rest of the time to live to stop.
        while call.leases:
            yield now() + 1
    if may_hold:
        yield from _release(call)
    call.last_command = None  # It refers to the call, which only the collector could then free.


def _acquire(call: Call, listener: Listener) -> Steps[None]:
    """Rules 2 to 4. Returns without tokens if the caller has left."""
    engine, terms = call.engine, call.terms
    wait_end, ticket = call.began_at + terms.wait, "0"
    is_outage_reported = False
    late_times: list[float] = []  # of the tokens in a row that came too late

    def should_stop() -> bool:
        if engine.is_closed:
            raise LocksClosedError
        if call.is_cancelled:
            raise LockCancelledError(f"the wait for {call.subject} was cancelled")
        return not call.leases

    def should_replace() -> bool:
        is_outdated = call.is_woken or now() >= wait_end
        return should_stop() or (command.rank is Rank.PLACE and is_outdated and not command.is_sent)

    # A finalizer's release may still be in flight, and would make a single try fail.
    while any(map(engine.releasing.get, terms.names)) and now() < call.began_at + BRIEF_SECONDS:
        yield now() + 0.005
    while not should_stop():
        # If connections are scarce, a call whose turn may have come passes those behind it.
        time, is_behind = now(), ticket != "0" and not call.is_woken and listener.is_behind(call)
        rank, call.is_woken = Rank.PLACE if is_behind and time < wait_end else Rank.OTHER, False
        queue = ("QUEUE", ticket, *listener.notify_words) if time < wait_end else ()
        words = (*_address("LOCK", call), _to_ms(terms.ttl), *terms.mode, *queue)
        command = call.last_command = Command(call, rank, terms.names[0], *words)
        if queue:
            listener.add(call)
        until = (time if wait_end == math.inf else max(time, wait_end)) + OUTAGE_SECONDS
        try:
            if not (yield from engine.ask([command], until, should_replace)):
                continue
        except LockOutageError as outage:
            if wait_end < math.inf:
                raise
            if not is_outage_reported:
                logger.warning("%s (the wait continues)", outage)
            is_outage_reported = True
            continue
        is_outage_reported = False
        match command.reply:
            case None if not queue:
                raise LockTakenError(f"{call.subject} is taken, after a wait of {terms.wait:g} s")
            case [int(again_ms), bytes() | str() as next_ticket]:
                # A new subscription, or its failure, ends the sleep, so polling would gain little.
                seconds = max(again_ms / 1000, 0.25 if listener.start() else 0)
                late_times.clear()
                ticket, sleep_end = _to_text(next_ticket), min(wait_end, now() + seconds)
                while now() < sleep_end and not (call.is_woken or should_stop()):
                    yield sleep_end
            case _:
                tokens = _read_tokens(command, len(terms.names))
                if now() < command.sent_at + terms.ttl / 3:
                    call.confirmed_at, call.granted_at = command.sent_at, now()
                    call.tokens = tokens
                    return
                late_times.append(now())
                if len(late_times) >= _LATE_TOKENS_MAX and now() > late_times[0] + OUTAGE_SECONDS:
                    problem = "each reply takes more than a third of ttl; raise ttl"
                    raise LockOutageError(f"{call.subject} can't be held: {problem}")


def _keep(call: Call) -> Steps[None]:
    """Rules 5 and 6. Returns once the job has returned, or the lease is lost."""
    engine, terms = call.engine, call.terms
    commands: list[Command] = []

    def should_stop() -> bool:
        if not call.leases:
            return True
        for command, token in zip(commands, call.tokens, strict=False):
            if command.is_answered and command.reply is None:
                call.lose("it has expired, or was released by force")
            elif command.is_answered and command.reply != token:
                call.lose("it has a new token, as after a restore from a backup")
        return call.is_lost()

    while not should_stop():
        if (time := now()) < (due_at := call.confirmed_at + terms.ttl / 3):
            # Ctrl-C can keep a caller that has left from waking this routine.
            yield min(due_at, call.trusted_until, time + 1)
            continue
        commands[:] = (
            Command(call, Rank.EXTENSION, name, "KEXTEND", name, call.owner, _to_ms(terms.ttl))
            for name in terms.names
        )
        call.last_command = commands[-1]
        try:
            if (yield from engine.ask(commands, call.trusted_until, should_stop)):
                call.confirmed_at = min(each.sent_at for each in commands)
                if call.hook:
                    engine.defer(call, partial(call.report, "extend"))
        except LockError as error:
            if not call.is_lost():
                call.lose(str(error), error.__cause__)
    if call.hook and call.loss and call.leases:
        engine.defer(call, partial(call.report_once, "lose"))


def _release(call: Call) -> Steps[None]:
    """Rules 7 and 8."""
    engine, terms, until = call.engine, call.terms, now() + RELEASE_SECONDS

    def send(*words: str | int) -> Steps[Any]:
        command = Command(call, Rank.RELEASE, terms.names[0], *_address("UNLOCK", call), *words)
        yield from engine.ask([command], until)
        return command.reply

    names = terms.names if call.tokens else ()
    for name in names:
        engine.releasing[name] = engine.releasing.get(name, 0) + 1
    try:
        if call.is_held:
            keep = ("KEEP", _to_ms(terms.min_hold)) if terms.min_hold else ()
            if (yield from send("FINAL", max(call.tokens), *keep)) == len(terms.names):
                return
            call.lose("it was no longer held at its release")
        yield from send("FINAL", 0)
    except LockError as error:
        if call.tokens:
            logger.warning("%s (the lock stays until it expires)", error)
    finally:
        for name in names:
            if left := engine.releasing.pop(name) - 1:
                engine.releasing[name] = left


class Listener(Routine):
    """Rule 9. It subscribes while calls wait, and they poll whenever it has no subscription."""

    _LINGER_SECONDS = 5
    _PROBE_SECONDS = 2
    _SILENCE_SECONDS = 4

    def __init__(self, engine: Engine, close: Callable[[Any], Any]) -> None:
        super().__init__(engine)
        self.context = Context()  # It serves all callers.
        self._waiters: dict[str, Call] = {}
        self._lines: dict[tuple[str, ...], dict[Call, None]] = {}  # by names, the oldest first
        self._channel, self._close = f"__fencepost__:wake:{uuid.uuid4()}", close
        self._is_subscribed = False
        self._needed_at = self._heard_at = self._retry_at = 0.0

    @property
    def notify_words(self) -> tuple[str, ...]:
        return ("NOTIFY", self._channel) if self._is_subscribed else ()

    def add(self, call: Call) -> None:
        self._waiters[call.owner] = call
        self._lines.setdefault(call.terms.names, {})[call] = None

    def remove(self, call: Call) -> None:
        if self._waiters.pop(call.owner, None):
            was_first, line = not self.is_behind(call), self._lines[call.terms.names]
            del line[call]
            if not line:
                del self._lines[call.terms.names]
            elif was_first and not self._is_subscribed:
                self._wake(next(iter(line)).owner)

    def is_behind(self, call: Call) -> bool:
        """Returns whether an older call of this process waits for the same locks."""
        return next(iter(self._lines[call.terms.names])) is not call

    def start(self) -> bool:
        """Returns whether this has begun a new subscription."""
        engine, self._needed_at = self.engine, now()
        if engine.can_subscribe and self not in engine.routines and now() >= self._retry_at:
            self.is_stopped, self.finished = False, engine.new_flag()
            engine.start(self, self._run())
            engine.guard(self)
            return True
        return False

    def _run(self) -> Steps[None]:
        pubsub, pause = None, 0.5
        try:
            pubsub = self.engine.client.pubsub()
            yield from self._listen(pubsub)
        except Exception as error:
            # The user may lack +subscribe.
            pause = pause if is_temporary(error) else 60
            self._wake("")
            logger.debug("waiters poll, because the subscription has failed: %r", error)
        self._set_subscribed(False)
        try:
            if pubsub is not None:
                yield from self._perform(partial(self._close, pubsub))
        except Exception as error:
            logger.debug("can't close the subscription: %r", error)
        self._retry_at = now() + pause

    def _listen(self, pubsub: Any) -> Steps[None]:
        self._heard_at, is_probing = now(), False
        yield from self._perform(partial(pubsub.subscribe, self._channel))
        while now() < self._heard_at + self._SILENCE_SECONDS and self._is_needed():
            message = yield from self._perform(partial(pubsub.get_message, timeout=0.2))
            if message is None:
                # A repeated SUBSCRIBE reveals a frozen node, and needs no further permission.
                if now() >= self._heard_at + self._PROBE_SECONDS and not is_probing:
                    is_probing = True
                    yield from self._perform(partial(pubsub.subscribe, self._channel))
                continue
            self._heard_at = now()
            if message["type"] == "subscribe":
                if not (is_probing and self._is_subscribed):
                    self._is_subscribed = False  # The library may have reconnected.
                    self._set_subscribed(True)
                is_probing = False
            elif message["type"] == "message":
                self._wake(_to_text(message["data"]))

    def _is_needed(self) -> bool:
        is_in_use = bool(self._waiters) or now() < self._needed_at + self._LINGER_SECONDS
        return is_in_use and not (self.is_stopped or self.engine.is_closed)

    def _perform(self, operation: Callable[[], Any]) -> Steps[Any]:
        results: list[tuple[Any, BaseException | None]] = []

        def receive(result: Any, failure: BaseException | None) -> None:
            results.append((result, failure))
            self.engine.wake(self)

        self.engine.perform(self, operation, receive)
        while not results:
            if now() >= self._heard_at + self._SILENCE_SECONDS:
                self._set_subscribed(False)
            yield now() + 1
        [(result, failure)] = results
        if failure:
            raise failure
        return result

    def _set_subscribed(self, is_subscribed: bool) -> None:
        if is_subscribed != self._is_subscribed:
            self._is_subscribed = is_subscribed
            self._wake("")

    def _wake(self, owner: str) -> None:
        for call in [self._waiters.get(owner)] if owner else self._waiters.values():
            if call:
                call.is_woken = True
                self.engine.wake(call)


class Lookup(Routine):
    """Reads the holders of a lock."""

    def __init__(self, engine: Engine, name: str) -> None:
        super().__init__(engine)
        self._holders: list[Holder] = []
        self._error: LockError | None = None
        engine.post(partial(engine.start, self, self._run(name)))

    def result(self) -> list[Holder]:
        if self._error:
            raise self._error
        return self._holders

    def _run(self, name: str) -> Steps[None]:
        engine, command = self.engine, Command(self, Rank.OTHER, name, "KGET", name)
        try:
            if not (
                yield from engine.ask([command], now() + OUTAGE_SECONDS, lambda: engine.is_closed)
            ):
                raise LocksClosedError
            if command.reply is not None:
                self._holders = [_read_holder(each) for each in _to_map(command.reply)["holders"]]
        except LockError as error:
            self._error = error
        except LookupError, TypeError, ValueError:
            self._error = _unexpected_reply(command)


class Follower:
    """Decides which results of repeated lookups are news."""

    def __init__(self) -> None:
        self.leader: Holder | None = None
        self._is_first, self._is_outage_reported = True, False

    def has_news(self, lookup: Lookup) -> bool:
        try:
            leader = next(iter(lookup.result()), None)
        except LockOutageError as outage:
            if not self._is_outage_reported:
                logger.warning("%s (the follower keeps trying)", outage)
            self._is_outage_reported = True
            return False
        is_news = self._is_first or leader != self.leader
        self.leader, self._is_first, self._is_outage_reported = leader, False, False
        return is_news


def settle(engine: Engine) -> Routine:
    """Returns a routine that ends once the pending releases have, and closing has taken effect."""

    def run() -> Steps[None]:
        began_at = now()
        others = [each for each in engine.routines if each is not routine and not each.has_job]
        for other in others:
            is_release = isinstance(other, Call) and (other.decided.is_set() or not other.leases)
            if is_release or engine.is_closed:
                until = began_at + (RELEASE_SECONDS if isinstance(other, Call) else 1)
                while other in engine.routines and not other.has_job and now() < until:
                    yield now() + 0.005

    routine = Routine(engine)
    engine.post(partial(engine.start, routine, run()))
    return routine


def _address(verb: str, call: Call) -> tuple[str | int, ...]:
    names = call.terms.names
    if len(names) == 1:
        return (f"K{verb}", names[0], call.owner)
    return (f"KM{verb}", len(names), *names, call.owner)


def _read_tokens(command: Command, count: int) -> tuple[int, ...]:
    tokens = tuple(command.reply) if isinstance(command.reply, list) else (command.reply,)
    if len(tokens) != count or not all(type(each) is int and each > 0 for each in tokens):
        raise _unexpected_reply(command)
    return tokens


def _read_holder(reply: Any) -> Holder:
    fields = _to_map(reply)
    owner = None if fields["owner"] is None else _to_text(fields["owner"])
    value = re.search(r":[\da-f-]{36}:value\((.*)\)\Z", owner or "", re.DOTALL)
    return Holder(owner, fields["token"], value[1] if value else None)


def _unexpected_reply(command: Command) -> LockRefusedError:
    problem = f"{command.words[0]} has returned {command.reply!r}"
    return LockRefusedError(f"{problem}; the client must be connected to a Fencepost server")


def _to_map(reply: Any) -> dict[str, Any]:
    pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True)
    return {_to_text(name): value for name, value in pairs}


def _to_text(word: bytes | str) -> str:
    return word.decode(errors="backslashreplace") if isinstance(word, bytes) else word


def _to_ms(seconds: float) -> int:
    return math.ceil(seconds * 1000)
