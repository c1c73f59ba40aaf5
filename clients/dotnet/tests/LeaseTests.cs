using System.Collections.Concurrent;
using System.Net;
using System.Text.RegularExpressions;
using static Fencepost.LockStage;

namespace Fencepost.Tests;

internal static class LeaseTests
{
    public static async Task ABlockReleasesAtItsEndEvenIfItThrows(Scene s)
    {
        Lease? kept = null;
        await Throws<FormatException>(async () =>
        {
            await using var lease = kept = await s.Locks.AcquireAsync(s.Name);
            Check(lease.Token > 0 && !lease.IsLost && !lease.Lost.IsCancellationRequested);
            Check(await s.Locks.TryAcquireAsync(s.Name) is null);
            throw new FormatException();
        });
        Check(!await s.IsHeldAsync() && kept!.IsLost && kept.Lost.IsCancellationRequested);
    }

    public static async Task AnyThreadReleasesAndARepetitionSparesTheNextHolder(Scene s)
    {
        var first = await s.Locks.AcquireAsync(s.Name);
        await Task.WhenAll(Task.Run(first.ReleaseAsync), Task.Run(first.ReleaseAsync));
        await using var second = await s.Locks.AcquireAsync(s.Name);
        await first.DisposeAsync();
        Check(second.Token > first.Token && await s.IsHeldAsync());
    }

    public static async Task TheOwnerNamesTheProcessAndTheLabel(Scene s)
    {
        await using var lease = await s.Locks.AcquireAsync(s.Name, new() { Label = "größe 7" });
        Check(Regex.IsMatch(lease.Owner, $@"^{Regex.Escape(Dns.GetHostName())}:{Environment.ProcessId}:label\(größe 7\):[0-9a-f-]{{36}}$"));
        Check((await s.Locks.GetHoldersAsync(s.Name)).SequenceEqual([new Holder(lease.Owner, lease.Token)]));
    }

    public static async Task ReadersShareALockThatAWriterWaitsFor(Scene s)
    {
        var readers = await Task.WhenAll(Enumerable.Range(0, 2).Select(_ => s.Locks.AcquireAsync(s.Name, new() { Shared = true })));
        var writer = s.Locks.AcquireAsync(s.Name, Scene.Patient);
        await s.HasWaitersAsync(1);
        Check((await s.Locks.GetHoldersAsync(s.Name)).Count == 2);
        foreach (var reader in readers) await reader.ReleaseAsync();
        await (await writer).ReleaseAsync();
    }

    public static async Task ASemaphoreHasItsLimit(Scene s)
    {
        await using var first = await s.Locks.AcquireAsync(s.Name, new() { Limit = 2 });
        await using var second = await s.Locks.AcquireAsync(s.Name, new() { Limit = 2 });
        Check(await s.Locks.TryAcquireAsync(s.Name, new() { Limit = 2 }) is null);
    }

    public static async Task SeveralLocksHaveATokenForEachNameEvenIfOneIsRepeated(Scene s)
    {
        var other = $"{{{s.Name}}}:2";
        var blocker = await s.Locks.AcquireAsync(s.Name);
        var waiting = s.Locks.AcquireAsync([other, s.Name, other], Scene.Patient);
        await s.HasWaitersAsync(1);
        await blocker.ReleaseAsync();
        var lease = await waiting;
        var (first, second) = ((await s.Locks.GetHoldersAsync(other))[0].Token, (await s.Locks.GetHoldersAsync(s.Name))[0].Token);
        Check(lease.Tokens.SequenceEqual([first, second, first]));
        await lease.ReleaseAsync();
        Check(!await s.IsHeldAsync() && !await s.Database.KeyExistsAsync(other));
    }

    public static async Task AMinimumHoldOutlastsTheRelease(Scene s)
    {
        await (await s.Locks.AcquireAsync(s.Name, new() { MinHold = TimeSpan.FromHours(1) })).ReleaseAsync();
        Check(await s.Database.KeyTimeToLiveAsync(s.Name) > TimeSpan.FromMinutes(55));
    }

    public static async Task AMaximumHoldFreesTheLockOfAJobThatHangs(Scene s)
    {
        var lease = await s.Locks.AcquireAsync(s.Name, new() { Ttl = Seconds(6), MaxHold = Seconds(1) });
        await Eventually(async () => !await s.IsHeldAsync());
        Check(lease.Lost.IsCancellationRequested);
        Check((await Throws<LockLostException>(lease.ReleaseAsync)).Message.Contains("MaxHold"));
    }

    public static async Task AMaximumHoldLeavesTheLockToAJobThatIsStopping(Scene s)
    {
        var lease = await s.Locks.AcquireAsync(s.Name, new() { Ttl = TimeSpan.FromHours(1), MaxHold = Seconds(0.1) });
        await Cancelled(lease.Lost);
        await Throws<LockTakenException>(() => s.Locks.AcquireAsync(s.Name, new() { Wait = Seconds(1) }));
        await lease.DisposeAsync();
        Check(!await s.IsHeldAsync());
    }

    public static async Task ALossCancelsTheJobAndBecomesItsOutcome(Scene s)
    {
        await Throws<LockLostException>(() => s.Locks.RunAsync(s.Name, Scene.Patient with { Ttl = Seconds(6) }, async (lease, stop) =>
        {
            await s.Database.ExecuteAsync("KFORCE", s.Name);
            await Task.Delay(Seconds(60), stop);
        }));
    }

    public static async Task OnlyReleaseAsyncThrowsForALossThatTheReleaseFinds(Scene s)
    {
        var lease = await s.Locks.AcquireAsync(s.Name);
        await s.Database.ExecuteAsync("KFORCE", s.Name);
        await lease.DisposeAsync();
        await Throws<LockLostException>(lease.ReleaseAsync);
    }

    public static async Task ACancelledJobKeepsItsLeaseUntilItHasReturned(Scene s)
    {
        using var cancellation = new CancellationTokenSource();
        TaskCompletionSource extended = new();
        await using var locks = new Locks(s.Database) { OnEvent = each => _ = each.Stage == Extended && extended.TrySetResult() };
        await Throws<OperationCanceledException>(() => locks.RunAsync(s.Name, Scene.Patient with { Ttl = Seconds(9) }, async (lease, stop) =>
        {
            await cancellation.CancelAsync();
            await extended.Task;
            lease.ThrowIfLost();
            stop.ThrowIfCancellationRequested();
        }, cancellation.Token));
        await Eventually(async () => !await s.IsHeldAsync());
    }

    public static async Task EveryWaitHasOneEndEvenIfTheHookThrows(Scene s)
    {
        ConcurrentQueue<LockEvent> events = [];
        var locks = new Locks(s.Database)
        {
            OnEvent = each =>
            {
                if (each.Stage is not (Extended or Unreachable)) events.Enqueue(each);
                throw new FormatException();
            },
        };
        var lease = await locks.AcquireAsync(s.Name);
        await Throws<LockTakenException>(() => locks.AcquireAsync(s.Name, new() { Wait = Seconds(0.1) }));
        using var cancellation = new CancellationTokenSource();
        var cancelled = locks.AcquireAsync(s.Name, Scene.Patient, cancellation.Token);
        var closed = locks.AcquireAsync(s.Name, Scene.Patient);
        await s.HasWaitersAsync(2);
        await cancellation.CancelAsync();
        Check((await Throws<OperationCanceledException>(() => cancelled)).CancellationToken == cancellation.Token);
        await locks.DisposeAsync();
        await Throws<ObjectDisposedException>(() => closed);
        await Throws<ObjectDisposedException>(() => locks.AcquireAsync(s.Name));
        Check((int)(await s.Database.ExecuteAsync("KGET", s.Name)).ToDictionary()["waiters"] == 0);
        await lease.ReleaseAsync();
        var stages = events.GroupBy(each => each.Owner).Select(call => string.Join(' ', call.Select(each => each.Stage)));
        Check(stages.SequenceEqual(["Waiting Acquired Released", "Waiting Failed", "Waiting Failed", "Waiting Failed"]));
    }

    public static async Task AFollowerSeesEachLeaderAndItsValue(Scene s)
    {
        await using var leaders = s.Locks.FollowAsync(s.Name).GetAsyncEnumerator();
        Check(await leaders.MoveNextAsync() && leaders.Current is null);
        var first = await s.Locks.CampaignAsync(s.Name, new() { Value = "10.0.0.7 (a)\n" });
        var standby = s.Locks.CampaignAsync(s.Name);
        await s.HasWaitersAsync(1);
        Check(await leaders.MoveNextAsync() && leaders.Current is { Value: "10.0.0.7 (a)\n" } && leaders.Current.Token == first.Token);
        await first.ReleaseAsync();
        await using var second = await standby;
        Check(await leaders.MoveNextAsync() && leaders.Current is { Value: null } && leaders.Current.Owner == second.Owner);
        Check(second.Owner.Contains(":election-candidate:"));
    }

    public static async Task InvalidOptionsTakeNoLock(Scene s)
    {
        LockOptions[] invalid =
        [
            new() { Ttl = TimeSpan.Zero }, new() { Wait = Seconds(-1) }, new() { Limit = 0 }, new() { Limit = 2, Shared = true },
            new() { MinHold = Seconds(-1) }, new() { MaxHold = TimeSpan.Zero }, new() { MinHold = Seconds(2), MaxHold = Seconds(1) },
        ];
        foreach (var options in invalid) await Throws<ArgumentException>(() => s.Locks.AcquireAsync(s.Name, options));
        await Throws<ArgumentException>(() => s.Locks.AcquireAsync([]));
        await Throws<ArgumentException>(() => s.Locks.AcquireAsync([s.Name, null!]));
        Check(!await s.IsHeldAsync());
    }

    public static async Task MoreCallersThanFitInFlightNeverOverlap(Scene s)
    {
        var insideCount = 0;
        var lastToken = 0L;
        await Task.WhenAll(Enumerable.Range(0, 120).Select(_ => s.Locks.RunAsync(s.Name, Scene.Patient, async (lease, _) =>
        {
            Check(Interlocked.Increment(ref insideCount) == 1 && lease.Token > lastToken);
            lastToken = lease.Token;
            await Task.Yield();
            Interlocked.Decrement(ref insideCount);
        })));
        Check(!await s.IsHeldAsync());
    }
}
