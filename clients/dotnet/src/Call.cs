using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;
using StackExchange.Redis;

namespace Fencepost;

/// <summary>
/// One owner, from its first KLOCK to its final release. The numbers name the rules of the contract of a lock client.
/// A call waits, then holds, and then is either lost or released. Its <see cref="Lease"/>s are the handles of those who have entered it.
/// </summary>
[SuppressMessage("Design", "CA1001", Justification = "The source has no timer, and a job may read its token at any time.")]
internal sealed class Call(Locks locks, string[] names, string owner, LockOptions options)
{
    private const double TrustedShare = 0.9;
    private const int ReleaseMs = 10_000;

    /// <summary>A call that has failed or is cancelled waits this long for its release, which then continues in the background.</summary>
    private const int GraceMs = 250;

    /// <summary>Fewer late tokens may be due to a failover, or to a pause of this process.</summary>
    private const int LateTokenCountMax = 3;

    private readonly Lock _gate = new();
    private readonly CancellationTokenSource _ended = new();
    private readonly object[] _keys = [.. names.Select(name => (object)(RedisKey)name)];
    private readonly long _ttlMs = (long)Math.Ceiling(Math.Max(options.Ttl.TotalMilliseconds, options.MinHold.TotalMilliseconds));
    private readonly double _beganMs = Clock.NowMs;
    private long[] _tokens = [];
    private double _sentMs;
    private double _holdEndMs;
    private int _handleCount;
    private LockLostException? _loss;
    private Task? _release;

    public string Owner => owner;

    /// <summary>Is cancelled once the lease is lost, or its release begins.</summary>
    public CancellationToken Ended => _ended.Token;

    public string Subject => $"the lock '{string.Join("', '", names)}'";

    private double TrustEndMs => Math.Min(_sentMs + (TrustedShare * _ttlMs), _holdEndMs);

    public long TokenOf(string name) => _tokens[Array.IndexOf(names, name)];

    public bool HoldsAnyOf(string[] wanted) => wanted.Any(names.Contains) && IsHeld();

    /// <summary>Waits for the lock, and enters it.</summary>
    /// <param name="isHeldByCaller">Returns whether the caller itself is in the way, for the error.</param>
    /// <param name="cancellation">The caller's token.</param>
    public async Task AcquireAsync(Func<bool> isHeldByCaller, CancellationToken cancellation)
    {
        using var work = locks.BeginWork();
        using var stop = CancellationTokenSource.CreateLinkedTokenSource(cancellation, locks.Closed);
        Report(LockStage.Waiting);
        try
        {
            var grant = await WaitAsync(stop.Token).ConfigureAwait(false) ?? throw new LockTakenException(Subject, isHeldByCaller());
            stop.Token.ThrowIfCancellationRequested();
            lock (_gate)
            {
                _tokens = names.Length == 1 ? [(long)grant.Reply] : (long[])grant.Reply!;
                _sentMs = grant.SentMs;
                _holdEndMs = Clock.NowMs + (options.MaxHold?.TotalMilliseconds ?? double.PositiveInfinity);
                _handleCount = 1;
            }
        }
        catch (Exception failure)
        {
            var outcome = failure is OperationCanceledException ? locks.ExplainStop(cancellation) : failure;
            Report(LockStage.Failed, outcome);
            await Clock.WaitAsync(Release(), Clock.NowMs + GraceMs, CancellationToken.None).ConfigureAwait(false);
            if (outcome == failure) throw;
            throw outcome;
        }
        finally
        {
            locks.WakeUps.Forget(owner);
        }
        Report(LockStage.Acquired);
        _ = KeepAsync();
    }

    /// <summary>Enters the lease once more, if it is trusted and covers the request.</summary>
    public bool TryJoin(string[] wanted, LockOptions request)
    {
        var isExclusive = !options.Shared && options.Limit is null;
        var hasSameMode = options.Shared == request.Shared && options.Limit == request.Limit;
        if (!(isExclusive || hasSameMode) || !wanted.All(names.Contains) || !IsHeld()) return false;
        lock (_gate)
        {
            if (_handleCount == 0) return false;
            _handleCount++;
            return true;
        }
    }

    /// <summary>Leaves the lease, and releases it if no other handle is left.</summary>
    public async Task LeaveAsync(CancellationToken cancellation)
    {
        FindLoss();
        lock (_gate)
        {
            if (--_handleCount > 0) return;
        }
        var release = Release();
        await Clock.WaitAsync(release, double.PositiveInfinity, cancellation).ConfigureAwait(false);
        await Clock.WaitAsync(release, Clock.NowMs + GraceMs, CancellationToken.None).ConfigureAwait(false);
    }

    /// <summary>Reads the clock, because after a pause of the process, the job may run before any timer (6).</summary>
    public LockLostException? FindLoss()
    {
        bool isAtMaxHold;
        lock (_gate)
        {
            var nowMs = Clock.NowMs;
            if (_loss is not null || _handleCount == 0 || nowMs < TrustEndMs) return _loss;
            isAtMaxHold = nowMs >= _holdEndMs;
        }
        return Lose(isAtMaxHold
            ? "it has reached its MaxHold"
            : "no extension was confirmed in time. The process may have been paused, or its thread pool starved (see ThreadPool.SetMinThreads)");
    }

    private bool IsHeld() => FindLoss() is null && Volatile.Read(ref _handleCount) > 0;

    /// <summary>Returns the grant, or null if the lock is taken.</summary>
    private async Task<Answer?> WaitAsync(CancellationToken stop)
    {
        var endMs = options.Wait == Timeout.InfiniteTimeSpan ? double.PositiveInfinity : _beganMs + options.Wait.TotalMilliseconds;
        object[] mode = options.Shared ? ["SHARED"] : options.Limit is { } limit ? ["LIMIT", limit] : [];
        var ticket = "0";
        var isUnreachable = false;
        List<double> lateTimesMs = []; // of the tokens in a row that came too late
        while (true)
        {
            var woken = locks.WakeUps.Expect(owner);
            object[] queue = Clock.NowMs < endMs ? ["QUEUE", ticket, .. locks.WakeUps.Arguments] : []; // 2, 3
            var (command, args) = Compose("LOCK", [_ttlMs, .. mode, .. queue]);
            // If the process was paused beyond the end of its wait, the last try still gets its full time.
            var untilMs = (isUnreachable ? Math.Min(Clock.NowMs, endMs) : Clock.NowMs) + Sender.PatienceMs;
            Answer answer;
            try
            {
                answer = await locks.Sender.SendInTurnAsync(command, args, untilMs, stop).ConfigureAwait(false);
            }
            catch (LockOutageException outage) when (Clock.NowMs < endMs + Sender.PatienceMs)
            {
                if (!isUnreachable) Report(LockStage.Unreachable, outage);
                isUnreachable = true;
                continue;
            }
            isUnreachable = false;
            var reply = answer.Reply;
            if (reply.IsNull) return null;
            if (reply.Length == 2 && reply[1].Resp2Type != ResultType.Integer)
            {
                ticket = reply[1].ToString();
                lateTimesMs.Clear();
                await Clock.WaitAsync(woken, Math.Min(Clock.NowMs + (long)reply[0], endMs), stop).ConfigureAwait(false);
                continue;
            }
            if (Clock.NowMs < answer.SentMs + (_ttlMs / 3.0)) return answer; // 4
            // Each repetition renews the lease, so even a wait without an end must give up.
            lateTimesMs.Add(Clock.NowMs);
            if (lateTimesMs.Count >= LateTokenCountMax && Clock.NowMs > lateTimesMs[0] + Sender.PatienceMs)
            {
                throw new LockOutageException($"the replies for {Subject} take more than a third of its Ttl of {_ttlMs} ms; raise the Ttl");
            }
        }
    }

    /// <summary>Extends the lease until it is lost or released (5). A loss releases nothing, so the job has the rest of the time to live to stop.</summary>
    private async Task KeepAsync()
    {
        while (true)
        {
            await Clock.SleepAsync(Math.Min(_sentMs + (_ttlMs / 3.0), _holdEndMs), Ended).ConfigureAwait(false);
            if (!IsHeld()) break;
            var sentMs = (await Task.WhenAll(_keys.Select(ExtendAsync)).ConfigureAwait(false)).Min();
            lock (_gate)
            {
                // A late reply doesn't revive the lease (6).
                if (Ended.IsCancellationRequested || Clock.NowMs >= TrustEndMs) continue;
                _sentMs = sentMs;
            }
            Report(LockStage.Extended);
        }
    }

    /// <summary>Returns the time from which the extension counts. If it fails, the lease has ended.</summary>
    private async Task<double> ExtendAsync(object key, int index)
    {
        try
        {
            var (reply, sentMs) = await locks.Sender.SendAsync("KEXTEND", [key, owner, _ttlMs], TrustEndMs, Ended).ConfigureAwait(false);
            if (reply.IsNull) Lose("the server no longer has its lease");
            else if ((long)reply != _tokens[index]) Lose("its token has changed, as it does after a restore from a backup");
            return sentMs;
        }
        catch (Exception failure)
        {
            Lose(Clock.NowMs >= _holdEndMs ? "it has reached its MaxHold" : "it couldn't be extended", failure);
            return double.NegativeInfinity;
        }
    }

    /// <summary>Ends the trust for good, unless the job has already returned. Returns the first loss.</summary>
    private LockLostException? Lose(string reason, Exception? cause = null)
    {
        lock (_gate)
        {
            if (_loss is not null || _handleCount == 0) return _loss;
            _loss = new(Subject, reason, cause);
            // CancelAsync runs the application's callbacks on another thread.
            _ = _ended.CancelAsync();
        }
        Report(LockStage.Lost, _loss);
        return _loss;
    }

    /// <summary>Starts the release once. The task never fails.</summary>
    private Task Release()
    {
        TaskCompletionSource done = new(TaskCreationOptions.RunContinuationsAsynchronously);
        if (Interlocked.CompareExchange(ref _release, done.Task, null) is { } earlier) return earlier;
        _ = _ended.CancelAsync();
        _ = ReleaseAsync(done);
        return done.Task;
    }

    private async Task ReleaseAsync(TaskCompletionSource done)
    {
        using var work = locks.BeginWork();
        var isTrusted = _tokens.Length > 0 && _loss is null;
        Exception? failure = null;
        try
        {
            object[] keep = options.MinHold > TimeSpan.Zero ? ["KEEP", (long)Math.Ceiling(options.MinHold.TotalMilliseconds)] : [];
            if (isTrusted && await SendFinalAsync([_tokens.Max(), .. keep]).ConfigureAwait(false) < names.Length) // 7, 8
            {
                isTrusted = false;
                _loss = new(Subject, "the server no longer had its lease at the release");
                Report(LockStage.Lost, _loss);
            }
            if (!isTrusted) await SendFinalAsync([0]).ConfigureAwait(false);
        }
        catch (Exception unconfirmed)
        {
            // The job's result stands, and the lease expires.
            failure = unconfirmed;
        }
        if (isTrusted) Report(LockStage.Released, failure);
        done.SetResult();
    }

    private async Task<long> SendFinalAsync(object[] words)
    {
        var (command, args) = Compose("UNLOCK", ["FINAL", .. words]);
        return (long)(await locks.Sender.SendAsync(command, args, Clock.NowMs + ReleaseMs, CancellationToken.None).ConfigureAwait(false)).Reply;
    }

    private (string Command, object[] Args) Compose(string verb, object[] words) =>
        _keys.Length == 1 ? ($"K{verb}", [_keys[0], owner, .. words]) : ($"KM{verb}", [_keys.Length, .. _keys, owner, .. words]);

    private void Report(LockStage stage, Exception? error = null)
    {
        try
        {
            locks.OnEvent?.Invoke(new(stage, names.AsReadOnly(), owner, TimeSpan.FromMilliseconds(Clock.NowMs - _beganMs), error));
        }
        catch (Exception failure)
        {
            Trace.TraceError($"Fencepost: OnEvent has thrown at the stage {stage}: {failure}");
        }
    }
}
