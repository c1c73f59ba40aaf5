namespace Fencepost.Tests;

internal static class ReentrancyTests
{
    private static readonly LockOptions Reentrant = new() { Reentrant = true };

    public static async Task ANestedCallSaysThatItsCallerHoldsTheLock(Scene s)
    {
        await using var outer = await s.Locks.AcquireAsync(s.Name);
        var taken = await Throws<LockTakenException>(() => s.Locks.AcquireAsync(s.Name, new() { Wait = Seconds(0.1) }));
        Check(taken.IsHeldByCaller && taken.Message.Contains("Reentrant"));
    }

    public static async Task TheLastOneToLeaveReleases(Scene s)
    {
        var (outer, inner) = await s.Locks.RunAsync([$"{{{s.Name}}}:2", s.Name], null, async (outer, stop) =>
        {
            Check(await s.Locks.RunAsync(s.Name, Reentrant, (inner, _) => Task.FromResult(inner.Token), stop) == outer.Tokens[1]);
            return (outer, await s.Locks.AcquireAsync(s.Name, Reentrant with { Shared = true }, stop));
        });
        await outer.ReleaseAsync();
        Check(await s.IsHeldAsync() && outer.IsLost && !inner.IsLost && inner.Owner == outer.Owner);
        await inner.ReleaseAsync();
        Check(!await s.IsHeldAsync());
    }

    public static async Task AnotherCallerDoesNotJoin(Scene s)
    {
        await using var other = await Task.Run(() => s.Locks.AcquireAsync(s.Name, Reentrant));
        Check(!(await Throws<LockTakenException>(() => s.Locks.AcquireAsync(s.Name, Reentrant))).IsHeldByCaller);
    }

    public static async Task AHandleIsNeverJoinedBecauseItMayHaveBeenPassedOn(Scene s)
    {
        await using var handle = await s.Locks.AcquireAsync(s.Name, Reentrant);
        Check(await s.Locks.TryAcquireAsync(s.Name, Reentrant) is null);
    }

    public static async Task ATaskThatOutlivesItsJobDoesNotJoin(Scene s)
    {
        TaskCompletionSource ended = new();
        async Task<Lease?> TryLaterAsync()
        {
            await ended.Task;
            return await s.Locks.TryAcquireAsync(s.Name, Reentrant);
        }
        var (late, survivor) = await s.Locks.RunAsync(s.Name, null, async (_, stop) => (TryLaterAsync(), await s.Locks.AcquireAsync(s.Name, Reentrant, stop)));
        ended.SetResult();
        Check(await late is null);
        await survivor.ReleaseAsync();
    }

    public static async Task AJobThatRunsBesideItsStarterDoesNotShareItsLease(Scene s)
    {
        TaskCompletionSource began = new(), finish = new();
        var job = s.Locks.RunAsync(s.Name, Reentrant, (_, _) => began.TrySetResult() ? finish.Task : Task.CompletedTask);
        await began.Task;
        Check(await s.Locks.TryAcquireAsync(s.Name, Reentrant) is null);
        finish.SetResult();
        await job;
    }

    public static async Task OnlyAReaderJoinsAReadLock(Scene s)
    {
        await s.Locks.RunAsync(s.Name, new() { Shared = true }, async (outer, stop) =>
        {
            Check((await Throws<LockTakenException>(() => s.Locks.AcquireAsync(s.Name, Reentrant, stop))).IsHeldByCaller);
            await using var inner = await s.Locks.AcquireAsync(s.Name, Reentrant with { Shared = true }, stop);
            Check(inner.Owner == outer.Owner);
        });
    }

    public static async Task NoCallJoinsALeaseThatIsLostOrReleased(Scene s)
    {
        await Throws<LockLostException>(() => s.Locks.RunAsync(s.Name, new() { Ttl = Seconds(6), MaxHold = Seconds(0.1) }, async (lost, _) =>
        {
            await Cancelled(lost.Lost);
            await s.Locks.RunAsync(s.Name, Scene.Patient with { Reentrant = true }, async (released, _) =>
            {
                await released.ReleaseAsync();
                await using var last = await s.Locks.AcquireAsync(s.Name, Reentrant, CancellationToken.None);
                Check(lost.Token < released.Token && released.Token < last.Token);
            }, CancellationToken.None);
        }));
    }
}
