using System.Reflection;
using StackExchange.Redis;

namespace Fencepost;

/// <summary>Remembers the owner of DistributedLock's latest attempt, with which KGET returns its token. Use a new one for every acquisition.</summary>
public class OwnerRecorder : DispatchProxy
{
    private IDatabase _inner = null!;

    /// <summary>The value of the latest <c>StringSet</c> through <see cref="Database"/>.</summary>
    public RedisValue Owner { get; private set; }

    /// <summary>The database to pass to DistributedLock.</summary>
    public IDatabase Database => (IDatabase)this;

    /// <summary>Returns a recorder that forwards all calls to this database.</summary>
    public static OwnerRecorder Around(IDatabase database)
    {
        var recorder = (OwnerRecorder)Create<IDatabase, OwnerRecorder>();
        recorder._inner = database;
        return recorder;
    }

    /// <inheritdoc/>
    protected override object? Invoke(MethodInfo? targetMethod, object?[]? args)
    {
        ArgumentNullException.ThrowIfNull(targetMethod);
        if (targetMethod.Name is "StringSet" or "StringSetAsync" && args is [_, RedisValue owner, ..]) Owner = owner;
        return targetMethod.Invoke(_inner, BindingFlags.DoNotWrapExceptions, null, args, null);
    }
}
