namespace Fencepost;

/// <summary>How a call takes its lock. The default is a single try for an exclusive lock.</summary>
public sealed record LockOptions
{
    /// <summary>If the process dies, the lock is free again within this time. The default is 30 seconds.</summary>
    public TimeSpan Ttl { get; init; } = TimeSpan.FromSeconds(30);

    /// <summary>How long the call waits in the lock's queue. <see cref="Timeout.InfiniteTimeSpan"/> has no end.</summary>
    public TimeSpan Wait { get; init; }

    /// <summary>Takes the lock as a reader, together with other readers. A call without this option is a writer.</summary>
    public bool Shared { get; init; }

    /// <summary>Takes one permit of a semaphore that has this many.</summary>
    public int? Limit { get; init; }

    /// <summary>The lock stays held for this long after its grant, even if it is released earlier. It also raises <see cref="Ttl"/> to this time.</summary>
    public TimeSpan MinHold { get; init; }

    /// <summary>After this time, the lease is lost and no longer extended, so the lock expires within <see cref="Ttl"/>.</summary>
    public TimeSpan? MaxHold { get; init; }

    /// <summary>A text for the owner, such as a trace id, which operators see beside the lock.</summary>
    public string? Label { get; init; }

    /// <summary>
    /// Inside a job of <c>RunAsync</c>, joins that job's lease if it is still trusted, and is exclusive or has the same mode. The lease keeps its
    /// options, and the last one to leave releases it. Tasks that the job has started count as its calls, so they can run at the same time.
    /// </summary>
    public bool Reentrant { get; init; }

    internal void Validate()
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(Ttl, TimeSpan.FromMilliseconds(1));
        ArgumentOutOfRangeException.ThrowIfLessThan(MinHold, TimeSpan.Zero);
        if (Wait != Timeout.InfiniteTimeSpan) ArgumentOutOfRangeException.ThrowIfLessThan(Wait, TimeSpan.Zero);
        if (Limit is not null) ArgumentOutOfRangeException.ThrowIfNegativeOrZero(Limit.Value, nameof(Limit));
        if (Shared && Limit is not null) throw new ArgumentException("A lock can't have both Shared and Limit.");
        if (MaxHold <= TimeSpan.Zero || MaxHold < MinHold) throw new ArgumentException("MaxHold must be positive, and at least MinHold.");
    }
}

/// <summary>How a candidate takes part in an election.</summary>
public sealed record ElectionOptions
{
    /// <summary>If the leader dies, a standby takes over within this time. The default is 10 seconds.</summary>
    public TimeSpan Ttl { get; init; } = TimeSpan.FromSeconds(10);

    /// <summary>A text that followers read as <see cref="Holder.Value"/>, such as the leader's address.</summary>
    public string? Value { get; init; }

    /// <inheritdoc cref="LockOptions.Label"/>
    public string? Label { get; init; }
}
