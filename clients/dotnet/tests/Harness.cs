using System.Diagnostics;
using System.Runtime.CompilerServices;
using System.Text.RegularExpressions;

namespace Fencepost.Tests;

/// <summary>The shared server, and a test's own locks and lock name.</summary>
internal sealed record Scene(Server Server, Locks Locks, string Name)
{
    public static readonly LockOptions Patient = new() { Wait = TimeSpan.FromMinutes(2) };

    public IDatabase Database => Server.Database;

    public async Task<bool> IsHeldAsync() => await Database.KeyExistsAsync(Name);

    public Task HasWaitersAsync(int count, IDatabase? database = null) => Eventually(async () =>
        (int)(await (database ?? Database).ExecuteAsync("KGET", (RedisKey)Name)).ToDictionary()["waiters"] == count);
}

/// <summary>A <c>fencepost dev</c> from this checkout.</summary>
internal sealed partial class Server(Process process, Dictionary<string, string> pids, ConnectionMultiplexer connection) : IAsyncDisposable
{
    public static string Program { get; set; } = "";

    public string Nodes => string.Join(',', pids.Keys);

    public IDatabase Database => connection.GetDatabase();

    public static async Task<Server> StartAsync(int nodeCount = 1)
    {
        var start = new ProcessStartInfo("node", [Program, "dev", "--port", "0", "--nodes", $"{nodeCount}"]) { RedirectStandardOutput = true };
        var process = Process.Start(start)!;
        Dictionary<string, string> pids = [];
        while (pids.Count < nodeCount)
        {
            var line = await process.StandardOutput.ReadLineAsync() ?? throw new InvalidOperationException("fencepost dev has exited");
            if (NodeLine.Match(line) is { Success: true } node) pids[node.Groups[1].Value] = node.Groups[2].Value;
        }
        return new(process, pids, await ConnectionMultiplexer.ConnectAsync($"{string.Join(',', pids.Keys)},connectTimeout=60000,asyncTimeout=60000"));
    }

    /// <summary>Stops a node until the result is disposed of.</summary>
    public IDisposable Freeze(string address)
    {
        Signal("-STOP", pids[address]);
        return new Thaw(pids[address]);
    }

    public Task<ConnectionMultiplexer> ConnectAsync(string options) => ConnectionMultiplexer.ConnectAsync($"{Nodes},connectTimeout=60000,{options}");

    public async ValueTask DisposeAsync()
    {
        await connection.DisposeAsync();
        Signal("-TERM", $"{process.Id}");
        await process.WaitForExitAsync();
    }

    private static void Signal(string signal, string pid)
    {
        using var kill = Process.Start("sh", ["-c", $"kill {signal} {pid}"]);
        kill.WaitForExit();
        Check(kill.ExitCode == 0);
    }

    [GeneratedRegex(@"^\d +redis://(\S+) +\S+ +(\d+)$")]
    private static partial Regex NodeLine { get; }

    private sealed class Thaw(string pid) : IDisposable
    {
        public void Dispose() => Signal("-CONT", pid);
    }
}

internal static class Checks
{
    public static TimeSpan Seconds(double count) => TimeSpan.FromSeconds(count);

    public static void Check(bool condition, [CallerArgumentExpression(nameof(condition))] string text = "")
    {
        if (!condition) throw new InvalidOperationException($"not true: {text}");
    }

    public static async Task<T> Throws<T>(Func<Task> action) where T : Exception
    {
        try
        {
            await action();
        }
        catch (T expected)
        {
            return expected;
        }
        throw new InvalidOperationException($"no {typeof(T).Name} was thrown");
    }

    public static async Task Eventually(Func<Task<bool>> condition, [CallerArgumentExpression(nameof(condition))] string text = "")
    {
        for (var watch = Stopwatch.StartNew(); !await condition(); await Task.Delay(50)) Check(watch.Elapsed < Seconds(60), text);
    }

    public static Task Cancelled(CancellationToken token) => Throws<OperationCanceledException>(() => Task.Delay(Seconds(60), token));
}
