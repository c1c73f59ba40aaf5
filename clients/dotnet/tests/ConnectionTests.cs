using System.Collections.Concurrent;
using StackExchange.Redis.KeyspaceIsolation;

namespace Fencepost.Tests;

internal static class ConnectionTests
{
    public static Task PrefixesAndADatabaseApplyOverResp2(Scene s) => CheckPrefixesAsync(s, "resp2");

    public static Task PrefixesAndADatabaseApplyOverResp3(Scene s) => CheckPrefixesAsync(s, "resp3");

    public static async Task AUserWithoutSubscribePolls(Scene s)
    {
        await s.Database.ExecuteAsync("ACL", "SETUSER", "poller", "on", ">secret", "~A*", "+klock", "+kextend", "+kunlock", "+echo", "+ping");
        await using var connection = await s.Server.ConnectAsync("user=poller,password=secret");
        await using var locks = new Locks(connection.GetDatabase());
        var blocker = await s.Locks.AcquireAsync(s.Name);
        var waiting = locks.AcquireAsync(s.Name, Scene.Patient);
        await s.HasWaitersAsync(1);
        await blocker.ReleaseAsync();
        await (await waiting).ReleaseAsync();
        Check((await Throws<LockRefusedException>(() => locks.AcquireAsync("forbidden", Scene.Patient))).Message.Contains("NOPERM"));
    }

    public static async Task AWrongPasswordIsRefusedEvenInASingleTry(Scene s)
    {
        await using var server = await Server.StartAsync();
        await server.Database.ExecuteAsync("ACL", "SETUSER", "default", ">right");
        await using var connection = await server.ConnectAsync("password=wrong,abortConnect=false,connectTimeout=3000");
        await using var locks = new Locks(connection.GetDatabase());
        await Throws<LockRefusedException>(() => locks.AcquireAsync(s.Name));
    }

    public static async Task AClosedConnectionIsRefused(Scene s)
    {
        var connection = await s.Server.ConnectAsync("");
        await using var locks = new Locks(connection.GetDatabase());
        var lease = await locks.AcquireAsync(s.Name);
        await connection.DisposeAsync();
        await Throws<LockRefusedException>(() => locks.AcquireAsync(s.Name));
        await lease.DisposeAsync();
    }

    public static async Task AFrozenServerIsAnOutageAndDelaysNoCancellation(Scene s)
    {
        await using var server = await Server.StartAsync();
        ConcurrentQueue<LockStage> stages = [];
        var locks = new Locks(server.Database) { OnEvent = each => stages.Enqueue(each.Stage) };
        var lease = await locks.AcquireAsync("held", Scene.Patient with { Ttl = Seconds(5) });
        Task<Lease> standby;
        using (server.Freeze(server.Nodes))
        {
            standby = locks.CampaignAsync("leader");
            var outage = Throws<LockOutageException>(() => locks.TryAcquireAsync(s.Name));
            using var deadline = new CancellationTokenSource(100);
            await Throws<OperationCanceledException>(() => locks.AcquireAsync(s.Name, Scene.Patient, deadline.Token));
            Check(!outage.IsCompleted);
            await Task.WhenAll(outage, Cancelled(lease.Lost), Eventually(() => Task.FromResult(stages.Contains(LockStage.Unreachable))));
        }
        await (await standby).ReleaseAsync();
        await locks.DisposeAsync();
        Check(lease.IsLost && !await server.Database.KeyExistsAsync(s.Name));
    }

    public static async Task WithAListOfNodesAFrozenOneCostsNoLease(Scene s)
    {
        await using var server = await Server.StartAsync(3);
        // Without this channel, the library stays with its frozen node, so only the package's copies can get through.
        await using var connection = await server.ConnectAsync("configChannel=");
        var database = connection.GetDatabase(3).WithKeyPrefix("shop:");
        var extensionCount = 0;
        await using var locks = new Locks(database) { OnEvent = each => extensionCount += each.Stage == LockStage.Extended ? 1 : 0 };
        var lease = await locks.AcquireAsync(s.Name, new() { Ttl = Seconds(12) });
        Check(await database.StringSetAsync("taken", "x", Seconds(600), When.NotExists));
        using (server.Freeze((await database.IdentifyEndpointAsync(s.Name))!.ToString()!))
        {
            var probe = database.PingAsync();
            var frozenCount = extensionCount;
            await Eventually(() => Task.FromResult(lease.IsLost || extensionCount > frozenCount));
            Check(await locks.TryAcquireAsync("taken") is null);
            await lease.ReleaseAsync();
            Check(!probe.IsCompletedSuccessfully);
        }
    }

    public static async Task AnOwnerRecorderFindsTheTokenOfAnotherLibrary(Scene s)
    {
        var recorder = OwnerRecorder.Around(s.Database);
        Check(await recorder.Database.StringSetAsync(s.Name, "first", Seconds(600), When.NotExists, CommandFlags.DemandMaster));
        var lease = await s.Database.ExecuteAsync("KGET", s.Name, "OWNER", recorder.Owner);
        Check((long)lease.ToDictionary()["token"] == (await s.Locks.GetHoldersAsync(s.Name))[0].Token);
        Check(!await Task.Run(() => recorder.Database.StringSet(s.Name, "second", Seconds(600), When.NotExists)));
        Check(recorder.Owner == "second");
        await Throws<RedisServerException>(() => Task.Run(() => recorder.Database.Execute("NOSUCHCOMMAND")));
    }

    private static async Task CheckPrefixesAsync(Scene s, string protocol)
    {
        await using var connection = await s.Server.ConnectAsync($"channelPrefix=news:,protocol={protocol}");
        var database = connection.GetDatabase(2).WithKeyPrefix("shop:");
        var plain = s.Database.Multiplexer.GetDatabase(2);
        var spy = Spy.Around(database);
        await using var locks = new Locks((IDatabase)spy);
        Check(await plain.StringSetAsync($"shop:{s.Name}", "x", Seconds(600), When.NotExists));
        var waiting = locks.AcquireAsync(s.Name, Scene.Patient);

        // The channel that NOTIFY names must be the one that has the subscriber.
        await Eventually(() => Task.FromResult(spy.Channel is not null));
        Check(spy.Channel!.StartsWith("news:__fencepost__:wake:", StringComparison.Ordinal));
        Check(await s.Database.PublishAsync(RedisChannel.Literal(spy.Channel), "") == 1);

        await plain.KeyDeleteAsync($"shop:{s.Name}");
        await using var lease = await waiting;
        Check(!await plain.StringSetAsync($"shop:{s.Name}", "x", Seconds(600), When.NotExists) && !await s.IsHeldAsync());
    }
}

/// <summary>Records the channel of the latest NOTIFY.</summary>
public class Spy : System.Reflection.DispatchProxy
{
    private IDatabase _inner = null!;

    public string? Channel { get; private set; }

    public static Spy Around(IDatabase database)
    {
        var spy = (Spy)Create<IDatabase, Spy>();
        spy._inner = database;
        return spy;
    }

    protected override object? Invoke(System.Reflection.MethodInfo? targetMethod, object?[]? args)
    {
        if (args is ["KLOCK", object[] and [.., "NOTIFY", byte[] channel], ..]) Channel = System.Text.Encoding.UTF8.GetString(channel);
        return targetMethod!.Invoke(_inner, args);
    }
}
