using System.Collections.Concurrent;
using StackExchange.Redis;

namespace Fencepost;

/// <summary>The subscription on which the server announces a waiter's turn (rule 9). Without it, the waiters poll.</summary>
internal sealed class WakeUps(IConnectionMultiplexer connection)
{
    private readonly ISubscriber _subscriber = connection.GetSubscriber();
    private readonly RedisChannel _channel = RedisChannel.Literal($"__fencepost__:wake:{Guid.NewGuid()}");
    private readonly ConcurrentDictionary<string, TaskCompletionSource> _sleepers = new();
    private volatile object[]? _notify;

    /// <summary>The arguments that ask for a message; none while there is no subscription.</summary>
    public object[] Arguments => _notify is { } notify && _subscriber.SubscribedEndpoint(_channel) is not null ? notify : [];

    public async Task SubscribeAsync()
    {
        // WithKeyPrefix would add its prefix to a RedisChannel in a command, but not to the subscription. So NOTIFY gets plain bytes,
        // which must include the connection's channelPrefix.
        var fullName = (byte[])(await connection.GetDatabase().ExecuteAsync("ECHO", _channel).ConfigureAwait(false))!;
        connection.ConnectionRestored += OnRestored;
        try
        {
            await _subscriber.SubscribeAsync(_channel, (_, owner) => Wake(owner.ToString())).ConfigureAwait(false);
        }
        catch
        {
            Unsubscribe();
            throw;
        }
        _notify = ["NOTIFY", fullName];
        Wake("");
    }

    public void Unsubscribe()
    {
        connection.ConnectionRestored -= OnRestored;
        try
        {
            _subscriber.Unsubscribe(_channel, flags: CommandFlags.FireAndForget);
        }
        catch (Exception failure) when (failure is RedisException or RedisCommandException or ObjectDisposedException)
        {
            // The connection is closed or can't subscribe, so it has no subscription.
        }
    }

    /// <summary>Returns a task that ends with the owner's next message. Call it before the command, which the message may overtake.</summary>
    public Task Expect(string owner) => (_sleepers[owner] = new(TaskCreationOptions.RunContinuationsAsynchronously)).Task;

    public void Forget(string owner) => _sleepers.TryRemove(owner, out _);

    private void OnRestored(object? sender, ConnectionFailedEventArgs restored) => Wake("");

    /// <param name="owner">An empty owner means all of them.</param>
    private void Wake(string owner)
    {
        if (owner.Length > 0) _sleepers.GetValueOrDefault(owner)?.TrySetResult();
        else foreach (var sleeper in _sleepers.Values) sleeper.TrySetResult();
    }
}
