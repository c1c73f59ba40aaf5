namespace Fencepost;

/// <summary>A stage of a call. Each <see cref="Waiting"/> is followed by exactly one <see cref="Acquired"/> or <see cref="Failed"/>.</summary>
public enum LockStage
{
    /// <summary>The call begins to ask for its lock. A call that joins its caller's lease has no stages.</summary>
    Waiting,

    /// <summary>No leader has replied for five seconds, and the wait continues. It occurs once for each outage.</summary>
    Unreachable,

    /// <summary>The wait has ended with a lease, which ends with exactly one <see cref="Released"/> or <see cref="Lost"/>.</summary>
    Acquired,

    /// <summary>The wait has ended without a lease.</summary>
    Failed,

    /// <summary>A leader has confirmed an extension.</summary>
    Extended,

    /// <summary>The lease is lost.</summary>
    Lost,

    /// <summary>The lease is released. If the event has an error, no leader has confirmed that, and the lease is left to expire.</summary>
    Released,
}

/// <summary>The argument of <see cref="Locks.OnEvent"/>.</summary>
/// <param name="Stage">The stage that the call has reached.</param>
/// <param name="Names">The call's locks.</param>
/// <param name="Owner">The call's owner, which no other call has.</param>
/// <param name="Elapsed">The time since the call began.</param>
/// <param name="Error">The failure that caused the stage, if any.</param>
public sealed record LockEvent(LockStage Stage, IReadOnlyList<string> Names, string Owner, TimeSpan Elapsed, Exception? Error);
