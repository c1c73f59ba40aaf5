using System.Diagnostics.CodeAnalysis;
using System.Security.Authentication;
using System.Text.RegularExpressions;
using StackExchange.Redis;

namespace Fencepost;

/// <param name="Reply">The first reply of a leader.</param>
/// <param name="SentMs">The time just before the copy that got this reply was sent.</param>
internal readonly record struct Answer(RedisResult Reply, double SentMs);

/// <summary>
/// Sends copies of a command until a leader has answered one (rule 10 of the contract of a lock client).
/// The library can stay with a frozen node for over 20 seconds, so copies also go to its other nodes, each of which forwards to the leader.
/// </summary>
[SuppressMessage("Design", "CA1001", Justification = "The semaphore has no wait handle.")]
internal sealed partial class Sender(IDatabase database)
{
    /// <summary>Silence of this length is an outage.</summary>
    public const int PatienceMs = 5_000;

    /// <summary>
    /// Without a connection, the library reports the cause only when a command times out, up to a second after five seconds.
    /// A call waits for that, or a wrong password would look like an outage.
    /// </summary>
    private const int BacklogMs = 1_500;

    private const int SilenceMs = 500;
    private const int RetryMs = 100;
    private const int CopyCountMax = 4;
    private const int TurnCountMax = 100;

    private readonly SemaphoreSlim _turns = new(TurnCountMax);
    private volatile byte[]? _keyPrefix;
    private volatile IServer? _lastDetour;
    private double _answeredMs = double.NegativeInfinity;

    /// <summary>Returns whether a repetition may succeed.</summary>
    public static bool IsTemporary(Exception failure) => failure switch
    {
        // The library reports a redirection to a node that it can't reach as an error reply.
        RedisServerException { Kind: RedisErrorKind.Moved or RedisErrorKind.Ask or RedisErrorKind.UnknownRedirectTarget } => true,
        RedisServerException => TemporaryReply.IsMatch(failure.Message),
        RedisException or TimeoutException or IOException or OperationCanceledException => !IsRejection(failure),
        _ => false,
    };

    /// <summary>Learns the prefix of <c>WithKeyPrefix</c>, without which a copy through <see cref="IServer"/> would name another lock.</summary>
    public async Task LearnKeyPrefixAsync()
    {
        // An application's own wrapper may rename keys in any way, so all its commands must pass through it.
        if (database.GetType().Assembly != typeof(IDatabase).Assembly) return;
        var echo = (byte[])(await database.ExecuteAsync("ECHO", (RedisKey)"?").ConfigureAwait(false))!;
        _keyPrefix = echo[..^1];
    }

    /// <summary>Sends a command in its turn, so that extensions and releases never wait behind thousands of other commands.</summary>
    public async Task<Answer> SendInTurnAsync(string command, object[] args, double untilMs, CancellationToken stop)
    {
        if (!database.Multiplexer.IsConnected) untilMs += BacklogMs;
        // Time in this line is no outage while a leader answers the calls ahead.
        double PatientMs() => Math.Max(untilMs, Volatile.Read(ref _answeredMs) + PatienceMs);
        while (!await _turns.WaitAsync((int)Math.Max(PatientMs() - Clock.NowMs, SilenceMs), stop).ConfigureAwait(false))
        {
            if (Clock.NowMs >= PatientMs()) throw Outage(command, args, null);
        }
        try
        {
            return await SendAsync(command, args, Math.Max(PatientMs(), Clock.NowMs + SilenceMs), stop).ConfigureAwait(false);
        }
        finally
        {
            _turns.Release();
        }
    }

    public async Task<Answer> SendAsync(string command, object[] args, double untilMs, CancellationToken stop)
    {
        List<Copy> copies = [];
        Exception? failure = null;
        for (var round = 0; ; round++)
        {
            stop.ThrowIfCancellationRequested();
            var nowMs = Clock.NowMs;
            if (nowMs >= untilMs) throw Outage(command, args, failure);
            var recent = copies.FindAll(copy => nowMs < copy.SentMs + PatienceMs);
            if (recent.Count < CopyCountMax)
            {
                var node = round == 0 ? null : ChooseNode(round, recent);
                copies.Add(new(node, nowMs, ExecuteAsync(node, command, args)));
            }
            for (var nextMs = Math.Min(nowMs + SilenceMs, untilMs); Clock.NowMs < nextMs && !stop.IsCancellationRequested;)
            {
                var first = copies.Count == 0 ? new TaskCompletionSource().Task : Task.WhenAny(copies.Select(copy => copy.Result));
                await Clock.WaitAsync(first, nextMs, stop).ConfigureAwait(false);
                foreach (var copy in copies.FindAll(copy => copy.Result.IsCompleted))
                {
                    (var reply, failure) = await copy.Result.ConfigureAwait(false);
                    if (failure is null) return Accept(copy, reply!);
                    if (!IsTemporary(failure)) throw new LockRefusedException($"{Describe(command, args)} was refused", failure);
                    copies.Remove(copy);
                    nextMs = Math.Min(nextMs, Clock.NowMs + RetryMs);
                }
            }
        }
    }

    /// <summary>Takes the routes in turn, but prefers the one with the fewest silent copies. Null is the library's own choice.</summary>
    private IServer? ChooseNode(int round, List<Copy> silent)
    {
        if (_keyPrefix is null) return null;
        var nodes = database.Multiplexer.GetServers();
        if (nodes.Length < 2) return null;
        IServer?[] routes = [null, .. nodes.Where(node => node.IsConnected).OrderBy(node => node != _lastDetour)];
        var start = round % routes.Length;
        return routes[start..].Concat(routes[..start]).MinBy(route => silent.Count(copy => copy.Node == route));
    }

    /// <summary>Returns a failure as a value, because no caller awaits a copy that has lost the race.</summary>
    private async Task<(RedisResult?, Exception?)> ExecuteAsync(IServer? node, string command, object[] args)
    {
        try
        {
            var sent = node is null
                ? database.ExecuteAsync(command, args, CommandFlags.None)
                : node.ExecuteAsync(database.Database, command, [.. args.Select(arg => arg is RedisKey key ? key.Prepend(_keyPrefix) : arg)]);
            return (await sent.ConfigureAwait(false), null);
        }
        catch (Exception failure)
        {
            return (null, failure);
        }
    }

    private Answer Accept(Copy copy, RedisResult reply)
    {
        Volatile.Write(ref _answeredMs, Clock.NowMs);
        if (copy.Node is not null) _lastDetour = copy.Node;
        return new(reply, copy.SentMs);
    }

    private static bool IsRejection(Exception? failure) => failure switch
    {
        null => false,
        // The library takes every error in reply to its login for a wrong password, also that of a node which is stopping.
        _ when TemporaryReply.IsMatch(failure.GetBaseException().Message) => false,
        AuthenticationException or RedisConnectionException { FailureType: ConnectionFailureType.AuthenticationFailure } => true,
        AggregateException all => all.InnerExceptions.All(IsRejection),
        // With TLS 1.3, the server rejects a client's certificate after the handshake, and .NET has no public type for OpenSSL's alert.
        { InnerException: null } => CertificateAlert.IsMatch(failure.Message),
        _ => IsRejection(failure.InnerException),
    };

    private LockOutageException Outage(string command, object[] args, Exception? failure)
    {
        var advice = failure is RedisTimeoutException ? " (if the connection's asyncTimeout is below 5000, raise it)" : "";
        var state = database.Multiplexer.IsConnected ? "" : ", and no node is connected";
        return new($"no leader has answered {Describe(command, args)}{state}{advice}", failure);
    }

    private static string Describe(string command, object[] args) => $"{command} for '{string.Join("', '", args.OfType<RedisKey>())}'";

    [GeneratedRegex("^(SimpleError: )?(CLUSTERDOWN|LOADING|UNCERTAIN|LATE|ERR max number of clients|TRYAGAIN(?! the server has recovered))")]
    private static partial Regex TemporaryReply { get; }

    [GeneratedRegex("SSL routines:.* alert (.*certificate|unknown ca)")]
    private static partial Regex CertificateAlert { get; }

    private sealed record Copy(IServer? Node, double SentMs, Task<(RedisResult? Reply, Exception? Failure)> Result);
}
