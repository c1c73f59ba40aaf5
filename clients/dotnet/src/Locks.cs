using System.Collections.Immutable;
using System.Numerics;
using System.Runtime.CompilerServices;
using StackExchange.Redis;

namespace Fencepost;

/// <summary>Takes locks through the application's own connection. Create one for each database, and share it among all callers.</summary>
public sealed class Locks : IAsyncDisposable
{
    private const int PollMs = 1_000;

    private static readonly LockOptions Defaults = new();

    private readonly CancellationTokenSource _closed = new();

    /// <summary>The leases of the jobs that the current asynchronous flow is part of. Only these can be joined.</summary>
    private readonly AsyncLocal<ImmutableList<Lease>?> _jobLeases = new();

    /// <summary>The calls that the flow and its callers have made. Their leases may have been passed on, so they only explain a timeout.</summary>
    private readonly AsyncLocal<ImmutableList<Call>?> _ownCalls = new();

    private int _workCount;

    /// <summary>Uses the database's connection, number and key prefix. The connection stays yours, and must stay open until the last release.</summary>
    /// <param name="database">
    /// The result of <c>GetDatabase</c> or <c>WithKeyPrefix</c>. Your own implementation works too, but then no command bypasses it to avoid
    /// a frozen node, so it needs cluster mode or a load balancer.
    /// </param>
    public Locks(IDatabase database)
    {
        ArgumentNullException.ThrowIfNull(database);
        Sender = new(database);
        WakeUps = new(database.Multiplexer);
        _ = PrepareAsync(Sender.LearnKeyPrefixAsync);
        _ = ListenAsync();
    }

    /// <summary>Is called at each stage of each call, on any thread. It must not block. Its exceptions only go to <c>Trace</c>.</summary>
    public Action<LockEvent>? OnEvent { get; init; }

    internal Sender Sender { get; }

    internal WakeUps WakeUps { get; }

    internal CancellationToken Closed => _closed.Token;

    /// <summary>Takes a lock. Release it with <c>await using</c>, or from any other thread.</summary>
    /// <param name="name">The lock's name.</param>
    /// <param name="options">The default is a single try for an exclusive lock.</param>
    /// <param name="cancellation">Ends the wait. It never ends a lease, because the job may still be working.</param>
    /// <exception cref="LockTakenException">The lock was still taken at the end of the wait.</exception>
    /// <exception cref="LockOutageException">No leader has replied five seconds after the wait.</exception>
    /// <exception cref="LockRefusedException">The server or the library has refused the command.</exception>
    /// <exception cref="OperationCanceledException">The wait was cancelled.</exception>
    /// <exception cref="ObjectDisposedException">This object was disposed of.</exception>
    public Task<Lease> AcquireAsync(string name, LockOptions? options = null, CancellationToken cancellation = default) =>
        AcquireAsync([name], options, cancellation);

    /// <summary>Takes all of these locks or none. With several partitions or in cluster mode, their names need the same hash tag.</summary>
    /// <inheritdoc cref="AcquireAsync(string, LockOptions?, CancellationToken)" path="/exception"/>
    public Task<Lease> AcquireAsync(IEnumerable<string> names, LockOptions? options = null, CancellationToken cancellation = default) =>
        Enter([.. names], options ?? Defaults, Holder.NewOwner(options?.Label), cancellation);

    /// <summary>Takes a lock as <c>AcquireAsync</c> does, but returns null if it is taken. An outage still throws.</summary>
    public Task<Lease?> TryAcquireAsync(string name, LockOptions? options = null, CancellationToken cancellation = default) =>
        TryAcquireAsync([name], options, cancellation);

    /// <summary>Takes several locks as <c>AcquireAsync</c> does, but returns null if one is taken. An outage still throws.</summary>
    public Task<Lease?> TryAcquireAsync(IEnumerable<string> names, LockOptions? options = null, CancellationToken cancellation = default) =>
        NullIfTakenAsync(AcquireAsync(names, options, cancellation));

    /// <summary>
    /// Runs a job under a lock, and releases the lock when the job has returned. The job's token is cancelled if the lease is lost or the
    /// caller cancels. This method throws what <c>AcquireAsync</c> or the job throws.
    /// </summary>
    /// <exception cref="LockLostException">The lease was lost, and the job has returned or was cancelled.</exception>
    public Task<T> RunAsync<T>(string name, LockOptions? options, Func<Lease, CancellationToken, Task<T>> job, CancellationToken cancellation = default) =>
        RunAsync([name], options, job, cancellation);

    /// <inheritdoc cref="RunAsync{T}(string, LockOptions?, Func{Lease, CancellationToken, Task{T}}, CancellationToken)"/>
    public Task RunAsync(string name, LockOptions? options, Func<Lease, CancellationToken, Task> job, CancellationToken cancellation = default) =>
        RunAsync([name], options, job, cancellation);

    /// <inheritdoc cref="RunAsync{T}(string, LockOptions?, Func{Lease, CancellationToken, Task{T}}, CancellationToken)"/>
    public Task RunAsync(IEnumerable<string> names, LockOptions? options, Func<Lease, CancellationToken, Task> job, CancellationToken cancellation = default)
    {
        ArgumentNullException.ThrowIfNull(job);
        return RunAsync(names, options, async (lease, stop) =>
        {
            await job(lease, stop).ConfigureAwait(false);
            return true;
        }, cancellation);
    }

    /// <inheritdoc cref="RunAsync{T}(string, LockOptions?, Func{Lease, CancellationToken, Task{T}}, CancellationToken)"/>
    public async Task<T> RunAsync<T>(
        IEnumerable<string> names, LockOptions? options, Func<Lease, CancellationToken, Task<T>> job, CancellationToken cancellation = default)
    {
        ArgumentNullException.ThrowIfNull(job);
        // The job starts in its caller's synchronization context.
        var lease = await AcquireAsync(names, options, cancellation).ConfigureAwait(true);
        await using var release = lease.ConfigureAwait(false);
        using var stop = CancellationTokenSource.CreateLinkedTokenSource(cancellation, lease.Lost);
        // A loop that starts each job from the previous one must not collect their leases.
        _jobLeases.Value = (_jobLeases.Value ?? []).RemoveAll(outer => outer.IsLost).Add(lease);
        try
        {
            var result = await job(lease, stop.Token).ConfigureAwait(false);
            await lease.ReleaseAsync().ConfigureAwait(false);
            return result;
        }
        catch (OperationCanceledException) when (lease.IsLost)
        {
            await lease.ReleaseAsync().ConfigureAwait(false);
            throw;
        }
    }

    /// <summary>Waits until this candidate leads, also through outages. It leads until the lease is lost, and resigns by releasing it.</summary>
    /// <exception cref="LockOutageException">The replies are too slow for the time to live.</exception>
    /// <exception cref="LockRefusedException">The server or the library has refused the command.</exception>
    public Task<Lease> CampaignAsync(string name, ElectionOptions? options = null, CancellationToken cancellation = default)
    {
        options ??= new();
        return Enter([name], new() { Ttl = options.Ttl, Wait = Timeout.InfiniteTimeSpan }, Holder.NewCandidate(options.Label, options.Value), cancellation);
    }

    /// <summary>
    /// Yields an election's leader, or null if there is none, and then each change. It asks once a second, and keeps asking in an outage.
    /// </summary>
    /// <exception cref="LockRefusedException">The server has refused KGET.</exception>
    public async IAsyncEnumerable<Holder?> FollowAsync(string name, [EnumeratorCancellation] CancellationToken cancellation = default)
    {
        for (IReadOnlyList<Holder>? last = null; ; await Task.Delay(PollMs, cancellation).ConfigureAwait(false))
        {
            IReadOnlyList<Holder> holders;
            try
            {
                holders = await GetHoldersAsync(name, cancellation).ConfigureAwait(false);
            }
            catch (LockOutageException)
            {
                continue;
            }
            if (last?.SequenceEqual(holders) != true) yield return holders is [var leader, ..] ? leader : null;
            last = holders;
        }
    }

    /// <summary>Returns a lock's holders, up to 1,000; none if it is free.</summary>
    /// <exception cref="LockOutageException">No leader has replied within five seconds.</exception>
    /// <exception cref="LockRefusedException">The server has refused KGET.</exception>
    public async Task<IReadOnlyList<Holder>> GetHoldersAsync(string name, CancellationToken cancellation = default)
    {
        ArgumentException.ThrowIfNullOrEmpty(name);
        using var stop = CancellationTokenSource.CreateLinkedTokenSource(cancellation, Closed);
        try
        {
            var answer = await Sender.SendInTurnAsync("KGET", [(RedisKey)name], Clock.NowMs + Sender.PatienceMs, stop.Token).ConfigureAwait(false);
            return Holder.AllOf(answer.Reply);
        }
        catch (OperationCanceledException)
        {
            throw ExplainStop(cancellation);
        }
    }

    /// <summary>Ends all waits, and waits for the releases that have begun. Running jobs keep their leases until they release them.</summary>
    public async ValueTask DisposeAsync()
    {
        await _closed.CancelAsync().ConfigureAwait(false);
        while (Volatile.Read(ref _workCount) > 0) await Task.Delay(10).ConfigureAwait(false);
    }

    /// <summary>Makes <see cref="DisposeAsync"/> wait until the result is disposed of.</summary>
    internal Work BeginWork()
    {
        Interlocked.Increment(ref _workCount);
        return new(this);
    }

    /// <summary>Returns the outcome of a call that its caller's token or <see cref="Closed"/> has stopped.</summary>
    internal Exception ExplainStop(CancellationToken cancellation) =>
        cancellation.IsCancellationRequested ? new OperationCanceledException(cancellation) : new ObjectDisposedException(GetType().FullName);

    /// <summary>This method and its public callers must not be async, or their caller wouldn't see the change of <see cref="_ownCalls"/>.</summary>
    private Task<Lease> Enter(string[] names, LockOptions options, string owner, CancellationToken cancellation)
    {
        if (names.Length == 0 || names.Any(string.IsNullOrEmpty)) throw new ArgumentException("A lock needs a name.", nameof(names));
        options.Validate();
        if (cancellation.IsCancellationRequested) return Task.FromCanceled<Lease>(cancellation);
        foreach (var outer in (options.Reentrant ? _jobLeases.Value : null) ?? [])
        {
            if (outer.TryJoin(names, options, cancellation) is { } joined) return Task.FromResult(joined);
        }
        if (Closed.IsCancellationRequested) return Task.FromException<Lease>(ExplainStop(cancellation));
        var call = new Call(this, [.. names.Distinct()], owner, options);
        var own = _ownCalls.Value ?? [];
        // One loop may start thousands of waits, so don't scan the list for each.
        if (BitOperations.IsPow2(own.Count)) own = own.RemoveAll(outer => outer.Ended.IsCancellationRequested);
        _ownCalls.Value = own.Add(call);
        return AcquireAsync();

        async Task<Lease> AcquireAsync()
        {
            await call.AcquireAsync(() => own.Exists(outer => outer.HoldsAnyOf(names)), cancellation).ConfigureAwait(false);
            return new(call, names, cancellation);
        }
    }

    private static async Task<Lease?> NullIfTakenAsync(Task<Lease> acquisition)
    {
        try
        {
            return await acquisition.ConfigureAwait(false);
        }
        catch (LockTakenException)
        {
            return null;
        }
    }

    private async Task ListenAsync()
    {
        await PrepareAsync(WakeUps.SubscribeAsync).ConfigureAwait(false);
        Closed.Register(WakeUps.Unsubscribe);
    }

    /// <summary>Repeats a step until it succeeds or is refused. Locks work without it, so it runs in the background.</summary>
    private async Task PrepareAsync(Func<Task> step)
    {
        while (!Closed.IsCancellationRequested)
        {
            try
            {
                await step().ConfigureAwait(false);
                return;
            }
            catch (Exception failure)
            {
                if (!Sender.IsTemporary(failure)) return;
            }
            await Clock.SleepAsync(Clock.NowMs + PollMs, Closed).ConfigureAwait(false);
        }
    }

    internal readonly struct Work(Locks locks) : IDisposable
    {
        public void Dispose() => Interlocked.Decrement(ref locks._workCount);
    }
}
