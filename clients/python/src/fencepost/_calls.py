"""The state of one call: its options, its owner, the trust in its lease, and its events."""

import math
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Literal, TypedDict

from fencepost._engine import Command, Engine, Routine, logger, now
from fencepost._errors import LockError, LockLostError, describe_silence

type Names = str | Sequence[str]
type Hook = Callable[[Event], object]
type Stage = Literal["wait", "acquire", "fail", "extend", "lose", "release"]


class Options(TypedDict, total=False):
    """The keyword arguments for taking a lock. Times are in seconds."""

    ttl: float
    """How long the lock outlives a crashed holder. The default is 30."""
    wait: float
    """How long to wait in the queue, up to `math.inf`. The default, 0, is a single try."""
    shared: bool
    """Takes the read lock, which excludes only writers."""
    limit: int | None
    """Takes one of this many permits of a semaphore."""
    min_hold: float
    """Keeps the lock for this long after its grant, even if the job ends earlier."""
    max_hold: float
    """After this time, the lease is lost and no longer extended, so the lock expires."""
    label: str | None
    """Becomes part of the owner, for example a trace id."""
    reentrant: bool
    """Joins the lease of a surrounding `with` block or job. That lease keeps its own options."""


@dataclass(frozen=True, slots=True)
class Event:
    """A stage of a call. Each `wait` ends with exactly one `acquire` or `fail`."""

    stage: Stage
    names: tuple[str, ...]
    owner: str
    token: int | None
    seconds: float
    """The length of the wait for `acquire` and `fail`, and after that the age of the lease."""
    error: BaseException | None
    """The reason for `fail` and `lose`."""


@dataclass(frozen=True, slots=True)
class Holder:
    """A holder of a lock, or the leader of an election."""

    owner: str | None
    """None if another library keeps the lock in a hash."""
    token: int
    value: str | None
    """The value that the leader has published."""


@dataclass(kw_only=True)
class Terms:
    """The checked options of a call."""

    names: tuple[str, ...]
    ttl: float = 30
    wait: float = 0
    shared: bool = False
    limit: int | None = None
    min_hold: float = 0
    max_hold: float = math.inf
    label: str | None = None
    reentrant: bool = False
    is_candidate: bool = False
    value: str | None = None

    @classmethod
    def of(cls, names: Names, **options: Any) -> Terms:
        return cls(names=(names,) if isinstance(names, str) else tuple(names), **options)

    @classmethod
    def of_candidate(cls, name: str, value: str | None, ttl: float, label: str | None) -> Terms:
        return cls(
            names=(name,), ttl=ttl, wait=math.inf, label=label, is_candidate=True, value=value
        )

    def __post_init__(self) -> None:
        self.ttl, self.wait = float(self.ttl), float(self.wait)
        self.min_hold, self.max_hold = float(self.min_hold), float(self.max_hold)
        names, limit = self.names, self.limit
        if not (names and all(isinstance(each, str) and each for each in names)):
            raise ValueError(f"a lock's name must be a str that isn't empty, but got {names!r}")
        if len(set(names)) < len(names):
            raise ValueError(f"the names {names!r} contain a lock twice")
        if not 0.1 <= self.ttl < math.inf:
            raise ValueError(f"ttl must be finite and at least 0.1 seconds, but is {self.ttl}")
        if not self.wait >= 0:
            raise ValueError(f"wait must be at least 0 seconds, but is {self.wait}")
        if not (0 <= self.min_hold < math.inf and self.max_hold > 0):
            raise ValueError("min_hold must be finite and at least 0, and max_hold above 0")
        if limit is not None and (type(limit) is not int or limit < 1):
            raise ValueError(f"limit must be an int of at least 1, but is {limit!r}")
        if bool(self.shared) + (limit is not None) + (len(names) > 1) > 1:
            raise ValueError("shared, limit and several names can't be combined")
        self.ttl = max(self.ttl, self.min_hold)  # The minimum hold must survive a crash.

    @property
    def mode(self) -> tuple[str | int, ...]:
        """Returns the words for KLOCK; none for an exclusive lock."""
        return ("SHARED",) if self.shared else ("LIMIT", self.limit) if self.limit else ()

    def new_owner(self, process: str) -> str:
        """Rule 1. The server recognizes a standby by the two forms for candidates."""
        parts = [process]
        if self.label is not None:
            parts.append(f"label({self.label})")
        if self.is_candidate and self.value is None:
            parts.append("election-candidate")
        parts.append(str(uuid.uuid4()))
        if self.value is not None:
            parts.append(f"value({self.value})")
        return ":".join(parts)


class Call(Routine):
    """One owner's wait, lease and release. Callers change only `leases`, `is_held` and `loss`."""

    tokens: tuple[int, ...] = ()
    error: LockError | None = None  # why the wait has failed
    loss: LockLostError | None = None
    last_command: Command | None = None
    confirmed_at = granted_at = 0.0
    is_woken = is_cancelled = False
    is_held = False  # The job has returned while its lease was trusted.

    def __init__(self, engine: Engine, terms: Terms, hook: Hook | None) -> None:
        super().__init__(engine)
        self.terms, self.hook, self.began_at = terms, hook, now()
        self.owner = terms.new_owner(engine.process)
        self.decided, self.ended = engine.new_flag(), engine.new_flag()
        self.leases: set[object] = set()  # The engine releases the lock once this is empty.
        self._unreported: list[Stage] = ["lose", "release"]

    @property
    def has_job(self) -> bool:
        return bool(self.tokens and self.leases)

    @property
    def subject(self) -> str:
        names = self.terms.names
        return f"the lock {names[0]!r}" if len(names) == 1 else f"one of the locks {names!r}"

    @property
    def trusted_until(self) -> float:
        """Rule 4."""
        return min(self.confirmed_at + 0.9 * self.terms.ttl, self.granted_at + self.terms.max_hold)

    def is_lost(self) -> bool:
        """Rule 6. Reads the clock, because after a pause, the job may run before any timer."""
        if self.loss is None:
            if not self.engine.is_ours:
                self.lose("it belongs to the parent process")
            elif (time := now()) >= self.granted_at + self.terms.max_hold:
                self.lose(f"the job has reached its max_hold of {self.terms.max_hold:g} s")
            elif time >= self.trusted_until:
                if (command := self.last_command) and not command.is_answered:
                    problem = describe_silence(command.failure)
                    self.lose(f"no extension was confirmed in time: {problem}", command.failure)
                else:
                    self.lose("the process was paused, or its event loop blocked, for most of ttl")
        return self.loss is not None

    def lose(self, reason: str, cause: BaseException | None = None) -> None:
        if self.loss is None:
            loss = LockLostError(f"{self.subject} was lost: {reason}")
            loss.__cause__ = cause
            self.loss = loss

    def report(self, stage: Stage, error: BaseException | None = None) -> None:
        if self.hook is None or not self.engine.is_ours:
            return
        is_wait = stage in ("wait", "acquire", "fail")
        seconds = now() - (self.began_at if is_wait else self.granted_at)
        token = self.tokens[0] if self.tokens and stage != "fail" else None
        try:
            self.hook(Event(stage, self.terms.names, self.owner, token, seconds, error))
        except Exception:
            logger.exception("on_event has failed at the stage %r of %s", stage, self.subject)

    def report_once(self, stage: Literal["lose", "release"]) -> None:
        """The engine and several callers may notice the end of a lease at the same time."""
        try:
            self._unreported.remove(stage)
        except ValueError:
            return
        self.report(stage, self.loss if stage == "lose" else None)
