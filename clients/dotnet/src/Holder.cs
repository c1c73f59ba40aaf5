using System.Net;
using System.Text.RegularExpressions;
using StackExchange.Redis;

namespace Fencepost;

/// <summary>A holder of a lock, or the leader of an election.</summary>
/// <param name="Owner">The holder's owner. It is null if another library keeps the lock in a collection.</param>
/// <param name="Token">The holder's fencing token.</param>
public sealed partial record Holder(string? Owner, long Token)
{
    private static readonly string ProcessName = $"{Dns.GetHostName()}:{Environment.ProcessId}";

    /// <summary>The <see cref="ElectionOptions.Value"/> that a leader has published.</summary>
    public string? Value => ValuePattern.Match(Owner ?? "") is { Success: true } match ? match.Groups[1].Value : null;

    internal static string NewOwner(string? label) => $"{StartOfOwner(label)}:{Guid.NewGuid()}";

    /// <summary>The server recognizes both forms as a standby, whose long wait raises no alert.</summary>
    internal static string NewCandidate(string? label, string? value) =>
        value is null ? $"{StartOfOwner(label)}:election-candidate:{Guid.NewGuid()}" : $"{NewOwner(label)}:value({value})";

    /// <summary>Decodes the reply to KGET.</summary>
    internal static Holder[] AllOf(RedisResult reply) => reply.IsNull
        ? []
        : [.. ((RedisResult[])reply.ToDictionary()["holders"]!)
            .Select(holder => holder.ToDictionary())
            .Select(fields => new Holder((string?)fields["owner"], (long)fields["token"]))];

    private static string StartOfOwner(string? label) => label is null ? ProcessName : $"{ProcessName}:label({label})";

    [GeneratedRegex(@":[0-9a-f-]{36}:value\((.*)\)\z", RegexOptions.Singleline)]
    private static partial Regex ValuePattern { get; }
}
