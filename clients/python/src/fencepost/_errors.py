"""The outcomes of a call, and the meaning of the library's exceptions."""

import re


class LockError(Exception):
    """The base of all outcomes. `__cause__` is the library's last exception, if there was one."""


class LockTakenError(LockError):
    """The lock was still taken at the end of the wait."""


class LockOutageError(LockError):
    """No leader has replied, so the lock may be free or taken."""


class LockLostError(LockError):
    """The lease has ended before its job, so another holder may have worked at the same time."""


class LockCancelledError(LockError):
    """The `cancel` event was set during the wait. In asyncio, you get `CancelledError` instead."""


class LockRefusedError(LockError):
    """A repetition wouldn't help, as with a wrong password or in a recovery period."""


class NestedLockError(LockRefusedError):
    """The thread would wait for a lock that it holds itself."""


class LocksClosedError(LockError):
    """The `Locks` was closed before the job began."""

    def __init__(self, message: str = "this Locks is closed") -> None:
        super().__init__(message)


_TEMPORARY_REPLY = re.compile(r"(CLUSTERDOWN|LOADING|TRYAGAIN|LATE|UNCERTAIN) |max number of cl")
_REJECTED_CERTIFICATE = re.compile(r"CERTIFICATE|UNKNOWN_CA|HANDSHAKE_FAILURE|PEM lib|KEY_VALUES")
# Sentinel's error has the failures of its nodes only as text.
_SENTINEL_REFUSAL = re.compile(r"(Authentication|NoPermission)Error\b")
_TEMPORARY_CLASSES = {
    "ConnectionError",
    "TimeoutError",
    "ClusterError",
    "TryAgainError",
    "AskError",
}


def is_temporary(error: BaseException) -> bool:
    """Returns whether another copy of the command can succeed, perhaps through another node."""
    # redis-py and valkey-py have separate exceptions with the same names.
    classes = {each.__name__ for each in type(error).__mro__}
    text, cause = str(error), error.__cause__ or error.__context__
    if classes & {"AuthenticationError", "AuthorizationError"}:
        return False
    # A wrong path of a certificate arrives as a failed connection, which isn't to a Unix socket.
    if isinstance(cause, FileNotFoundError) and re.search(r":\d+\. ", text):
        return False
    if classes & {"RedisClusterException", "ValkeyClusterException"}:
        return is_temporary(cause) if cause else "same key slot" not in text
    if "the server has recovered" in text or _SENTINEL_REFUSAL.search(text):
        return False
    # Suppose that one thread replaces a cluster client's nodes while another one looks a node up.
    if isinstance(error, LookupError):
        return True
    if classes & _TEMPORARY_CLASSES or isinstance(error, OSError):
        return not _REJECTED_CERTIFICATE.search(text)
    return bool(_TEMPORARY_REPLY.match(text))


def describe_silence(failure: BaseException | None) -> str:
    """Names the last failure of a command without a reply, and the setting that may be at fault."""
    if re.search("Too many connections|No connection available|MaxConnections", repr(failure)):
        return "the client's pool has no free connection; raise its max_connections"
    if failure is None or type(failure).__name__ == "TimeoutError":
        return (
            "the node is silent; to leave a frozen node in time, give the client and its Sentinels "
            "socket_timeout=2, socket_connect_timeout=2 and retry=Retry(NoBackoff(), 0)"
        )
    return f"{type(failure).__name__}: {failure}"
