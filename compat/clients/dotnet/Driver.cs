using System.Collections.Concurrent;
using System.Diagnostics;
using System.Text.Json;
using Fencepost;
using StackExchange.Redis;
using StackExchange.Redis.KeyspaceIsolation;

// Runs the C# package for the suite. ../driver.ts describes the protocol.

var json = JsonSerializerOptions.Web;
var settings = JsonSerializer.Deserialize<Settings>(args[0], json)!;
// After an await, the loop below would block a thread of the pool.
var connection = ConnectionMultiplexer.Connect(Configure(settings));
var database = connection.GetDatabase(settings.Db ?? -1);
if (settings.KeyPrefix is not null) database = database.WithKeyPrefix(settings.KeyPrefix);
var ownTimerCount = Timer.ActiveCount;
var locks = new Locks(database);
ConcurrentDictionary<int, Caller> callers = new();

Print(new { id = 0, @event = "ready" });
while (Console.ReadLine() is { } line)
{
    var order = JsonSerializer.Deserialize<Order>(line, json)!;
    var id = order.Id;
    var caller = order.Op is "hold" or "elect" ? callers[id] = new() : callers.GetValueOrDefault(id);
    switch (order.Op)
    {
        case "write":
            if (caller?.Lease is { } lease) Print(new { id, @event = "write", token = lease.Token, isLost = lease.IsLost });
            break;
        case "finish":
            caller?.Finished.TrySetResult();
            break;
        case "cancel":
            _ = caller?.Cancellation.CancelAsync();
            break;
        default:
            _ = Task.Run(() => AnswerAsync(order, caller!));
            break;
    }
}

static ConfigurationOptions Configure(Settings settings)
{
    var options = new ConfigurationOptions
    {
        ClientName = settings.Name,
        User = settings.User,
        Password = settings.Password,
        ServiceName = settings.Mode == "sentinel" ? "mymaster" : null,
        // By default, Connect itself would throw for wrong settings, and the package would never meet them.
        AbortOnConnectFail = false,
        Ssl = settings.Ca is not null,
    };
    foreach (var port in settings.Ports) options.EndPoints.Add(settings.Host, port);
    if (settings.Ca is not null) options.TrustIssuer(settings.Ca);
    if (settings.Protocol is not null) options.Protocol = settings.Protocol == 2 ? RedisProtocol.Resp2 : RedisProtocol.Resp3;
    return options;
}

async Task AnswerAsync(Order order, Caller caller)
{
    var id = order.Id;
    try
    {
        Print(order.Op switch
        {
            "hold" => await HoldAsync(order, caller),
            "elect" => await ElectAsync(order, caller),
            "leader" => await ReadLeaderAsync(order),
            "holders" => new { id, @event = "holders", owners = (await locks.GetHoldersAsync(order.Name!)).Select(holder => holder.Owner) },
            "close" => await CloseAsync(order),
            // The package starts no thread, and each of its tasks sleeps on a timer.
            "count" => new { id, @event = "count", running = Math.Max(0, Timer.ActiveCount - ownTimerCount) },
            "loop" => await LoopAsync(order),
            _ => throw new NotSupportedException($"unknown op {order.Op}"),
        });
    }
    catch (Exception failure)
    {
        var outcome = failure switch
        {
            LockTakenException => "taken",
            LockOutageException => "outage",
            LockLostException => "lost",
            LockRefusedException => "refused",
            OperationCanceledException => "cancelled",
            ObjectDisposedException => "closed",
            _ => "error",
        };
        Print(new { id, @event = "ended", outcome, detail = failure.Message });
    }
    callers.TryRemove(id, out _);
}

async Task<object> HoldAsync(Order order, Caller caller)
{
    var options = new LockOptions
    {
        Ttl = TimeSpan.FromMilliseconds(order.TtlMs),
        Wait = TimeSpan.FromMilliseconds(order.WaitMs),
        Shared = order.Shared,
        Limit = order.Limit,
        MinHold = TimeSpan.FromMilliseconds(order.MinHoldMs),
        MaxHold = order.MaxHoldMs is { } maxHoldMs ? TimeSpan.FromMilliseconds(maxHoldMs) : null,
        Label = order.Label,
    };
    await locks.RunAsync(order.Names ?? [order.Name!], options, (lease, _) => WorkAsync(order, caller, lease), caller.Cancellation.Token);
    return new { id = order.Id, @event = "ended", outcome = "ok" };
}

async Task<object> ElectAsync(Order order, Caller caller)
{
    var options = new ElectionOptions { Ttl = TimeSpan.FromMilliseconds(order.TtlMs), Value = order.Value, Label = order.Label };
    await using var lease = await locks.CampaignAsync(order.Name!, options, caller.Cancellation.Token);
    await WorkAsync(order, caller, lease);
    await lease.ReleaseAsync();
    return new { id = order.Id, @event = "ended", outcome = "ok" };
}

async Task WorkAsync(Order order, Caller caller, Lease lease)
{
    caller.Lease = lease;
    Print(new { id = order.Id, @event = "held", token = lease.Token, tokens = lease.Tokens, owner = lease.Owner });
    using var listening = lease.Lost.Register(() => Print(new { id = order.Id, @event = "lost" }));
    try
    {
        await caller.Finished.Task.WaitAsync(caller.Cancellation.Token);
    }
    catch (OperationCanceledException)
    {
        await Task.Delay(order.CleanUpMs);
        throw;
    }
}

async Task<object> ReadLeaderAsync(Order order)
{
    var leader = await locks.FollowAsync(order.Name!).FirstAsync();
    return new { id = order.Id, @event = "leader", owner = leader?.Owner, token = leader?.Token, value = leader?.Value };
}

async Task<object> CloseAsync(Order order)
{
    await locks.DisposeAsync();
    return new { id = order.Id, @event = "closed" };
}

async Task<object> LoopAsync(Order order)
{
    var options = new LockOptions { Wait = TimeSpan.FromSeconds(30) };
    var watch = Stopwatch.StartNew();
    ConcurrentBag<double> waitsMs = [];
    await Task.WhenAll(order.Names!.Select(async name =>
    {
        while (watch.ElapsedMilliseconds < order.Ms)
        {
            var began = watch.Elapsed;
            Task Job()
            {
                waitsMs.Add((watch.Elapsed - began).TotalMilliseconds);
                return Task.Delay(order.JobMs);
            }
            await (order.Library ? RunUnderLockTakeAsync(name, options.Ttl, Job) : locks.RunAsync(name, options, (_, _) => Job()));
        }
    }));
    var p99WaitMs = waitsMs.Order().ElementAtOrDefault((int)(waitsMs.Count * 0.99));
    return new { id = order.Id, @event = "loop", pairs = waitsMs.Count, p99WaitMs };
}

// LockTake has no wait of its own, so this polls at the interval of redis-py's Lock.
async Task RunUnderLockTakeAsync(string name, TimeSpan ttl, Func<Task> job)
{
    var owner = Guid.NewGuid().ToString();
    while (!await database.LockTakeAsync(name, owner, ttl)) await Task.Delay(100);
    await job();
    await database.LockReleaseAsync(name, owner);
}

void Print(object message) => Console.WriteLine(JsonSerializer.Serialize(message, json));

internal sealed record Settings(
    string Host, string Mode, int[] Ports, string Name, string? User, string? Password, string? Ca, int? Protocol, string? KeyPrefix, int? Db);

internal sealed record Order(
    int Id, string Op, string? Name, string[]? Names, long TtlMs, long WaitMs, bool Shared, int? Limit, long MinHoldMs, long? MaxHoldMs,
    string? Label, string? Value, int CleanUpMs, int Ms, int JobMs, bool Library);

internal sealed class Caller
{
    public CancellationTokenSource Cancellation { get; } = new();

    public TaskCompletionSource Finished { get; } = new(TaskCreationOptions.RunContinuationsAsynchronously);

    public Lease? Lease { get; set; }
}
