namespace Fencepost;

/// <summary>A hold of one or more locks, which is extended until it is released. Any thread can use and release it.</summary>
public sealed class Lease : IAsyncDisposable
{
    private readonly Call _call;
    private readonly Lazy<Task> _leaving;

    internal Lease(Call call, string[] names, CancellationToken cancellation)
    {
        _call = call;
        _leaving = new(() => call.LeaveAsync(cancellation));
        Tokens = [.. names.Select(call.TokenOf)];
    }

    /// <summary>The fencing token of the first lock. Pass it to your database with every write.</summary>
    public long Token => Tokens[0];

    /// <summary>The fencing token of each lock, in the order of the names.</summary>
    public IReadOnlyList<long> Tokens { get; }

    /// <summary>The owner that the server shows for this lease.</summary>
    public string Owner => _call.Owner;

    /// <summary>Whether the lease can no longer be trusted, because it is lost or released. This check reads the clock.</summary>
    public bool IsLost => _call.FindLoss() is not null || _leaving.IsValueCreated;

    /// <summary>Is cancelled when the lease is lost. Its release cancels it too, so that no task of the job outlives the lock.</summary>
    public CancellationToken Lost
    {
        get
        {
            _call.FindLoss();
            return _call.Ended;
        }
    }

    /// <summary>Returns a further share in the same hold, or null if this one has ended or doesn't cover the request.</summary>
    internal Lease? TryJoin(string[] names, LockOptions request, CancellationToken cancellation) =>
        !IsLost && _call.TryJoin(names, request) ? new(_call, names, cancellation) : null;

    /// <summary>Throws if <see cref="IsLost"/> is true. Call it before a write that can't carry the token.</summary>
    /// <exception cref="LockLostException">The lease is lost or released.</exception>
    public void ThrowIfLost()
    {
        if (IsLost) throw _call.FindLoss() ?? new LockLostException(_call.Subject, "it has been released");
    }

    /// <summary>Releases the lease as <see cref="DisposeAsync"/> does, and throws if the job didn't hold it to the end.</summary>
    /// <exception cref="LockLostException">The lease was lost before its release.</exception>
    public async Task ReleaseAsync()
    {
        await _leaving.Value.ConfigureAwait(false);
        if (_call.FindLoss() is { } loss) throw loss;
    }

    /// <summary>
    /// Releases the lease. It never throws, because that would hide the job's own exception. If no node replies within ten seconds, the lease
    /// is left to expire. Once the token that was passed to the acquisition is cancelled, a slow release continues in the background.
    /// </summary>
    public ValueTask DisposeAsync() => new(_leaving.Value);
}
