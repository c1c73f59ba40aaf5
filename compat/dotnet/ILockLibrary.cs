namespace Fencepost.Compat;

/// <summary>The interface of a tested library, like compat/adapters/lock-client.ts.</summary>
public interface ILockLibrary
{
    /// <summary>
    /// Connects with a StackExchange.Redis configuration string for each server. Only Redlock libraries take several.
    /// </summary>
    static abstract Task<ILockSession> OpenAsync(IReadOnlyList<string> configurations);
}

/// <summary>A connection or a pool, like that of an application process.</summary>
public interface ILockSession : IAsyncDisposable
{
    /// <summary>Returns null if the lock is not free within <paramref name="wait"/>. Tries once if that is zero.</summary>
    Task<IHeldLock?> AcquireAsync(string name, TimeSpan ttl, TimeSpan wait);

    /// <summary>Waits for the requests in flight, if the library returns once a majority has replied.</summary>
    Task SettleAsync() => Task.CompletedTask;
}

/// <summary>Implemented by sessions that can send any command.</summary>
public interface ICommandSession
{
    Task<object?> PipelineAsync(IEnumerable<string[]> commands);

    /// <summary>Returns null if a key has another value than in <paramref name="watched"/>.</summary>
    Task<object?> TransactionAsync(
        IReadOnlyDictionary<string, string> watched,
        IEnumerable<string[]> commands);

    Task SubscribeAsync(string channel);

    Task<string> ReceiveAsync(string channel);
}

public interface IHeldLock
{
    Task<bool> ExtendAsync(TimeSpan ttl);

    /// <summary>Returns null if the library doesn't report whether the lock was still held.</summary>
    Task<bool?> ReleaseAsync();

    /// <summary>Returns null if the lock was lost.</summary>
    Task<long?> ReadTokenAsync() => throw new NotSupportedException("only Redlock libraries read their token");
}
