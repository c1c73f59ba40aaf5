namespace Fencepost;

/// <summary>The base of the four outcomes in which a call has no lock.</summary>
public abstract class LockException : Exception
{
    private protected LockException(string message, Exception? cause)
        : base(cause is null ? message : $"{message}: {cause.GetBaseException().Message}", cause) { }
}

/// <summary>A leader has replied that the lock was still taken at the end of the wait.</summary>
public sealed class LockTakenException : LockException
{
    private const string Advice = "LockOptions.Reentrant joins only the lease of a surrounding RunAsync, if that is exclusive or has the same mode.";

    internal LockTakenException(string subject, bool isHeldByCaller)
        : base(isHeldByCaller ? $"{subject} is held by this call's own caller. {Advice}" : $"{subject} is taken", null) =>
        IsHeldByCaller = isHeldByCaller;

    /// <summary>Whether the call has waited for a lease of its own caller.</summary>
    public bool IsHeldByCaller { get; }
}

/// <summary>No leader has replied in time, so the lock may be free. The inner exception is the last failure, if there was one.</summary>
public sealed class LockOutageException : LockException
{
    internal LockOutageException(string message, Exception? cause = null) : base(message, cause) { }
}

/// <summary>A repetition wouldn't help, as with a wrong password, a missing permission or a recovery period.</summary>
public sealed class LockRefusedException : LockException
{
    internal LockRefusedException(string message, Exception cause) : base(message, cause) { }
}

/// <summary>The lease has ended before its job, so another holder may have worked at the same time.</summary>
public sealed class LockLostException : LockException
{
    internal LockLostException(string subject, string reason, Exception? cause = null) : base($"{subject} is lost, because {reason}", cause) { }
}
