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
        var outer = await s.Locks.AcquireAsync([$"{{{s.Name}}}:2", s.Name]);
        Check(await s.Locks.RunAsync(s.Name, Reentrant, (inner, _) => Task.FromResult(inner.Token)) == outer.Tokens[1]);
        var inner = await s.Locks.AcquireAsync(s.Name, Reentrant with { Shared = true });
        await outer.ReleaseAsync();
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
        var lost = await s.Locks.AcquireAsync(s.Name, new() { Ttl = Seconds(6), MaxHold = Seconds(0.1) });
        await Cancelled(lost.Lost);
        var released = await s.Locks.AcquireAsync(s.Name, Scene.Patient with { Reentrant = true });
        await released.ReleaseAsync();
        await using var last = await s.Locks.AcquireAsync(s.Name, Reentrant);
        Check(lost.Token < released.Token && released.Token < last.Token);
    }
}
