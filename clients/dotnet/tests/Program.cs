using System.Reflection;
using Fencepost.Tests;

// Runs every public method of the test classes at the same time, each with a lock name of its own.
// The first argument is the path of bin/fencepost.js. A second one selects the tests whose names contain it.

Server.Program = args[0];
var failureCount = 0;
TaskScheduler.UnobservedTaskException += (_, unobserved) =>
{
    if (unobserved.Exception.InnerException is not RedisException and not RedisTimeoutException) Fail("a background task", unobserved.Exception);
};

await using (var server = await Server.StartAsync())
{
    var tests = new[] { typeof(LeaseTests), typeof(ReentrancyTests), typeof(ConnectionTests) }
        .SelectMany(type => type.GetMethods(BindingFlags.Public | BindingFlags.Static))
        .Where(test => test.Name.Contains(args.ElementAtOrDefault(1) ?? "", StringComparison.Ordinal))
        .ToList();
    Check(tests.Count > 0);
    await Task.WhenAll(tests.Select(async test =>
    {
        try
        {
            await using var locks = new Fencepost.Locks(server.Database);
            await ((Task)test.Invoke(null, [new Scene(server, locks, test.Name)])!).WaitAsync(TimeSpan.FromMinutes(3));
            Console.WriteLine($"ok {test.Name}");
        }
        catch (Exception failure)
        {
            Fail(test.Name, failure);
        }
    }));
}
GC.Collect();
GC.WaitForPendingFinalizers();
return failureCount == 0 ? 0 : 1;

void Fail(string name, Exception failure)
{
    Interlocked.Increment(ref failureCount);
    Console.WriteLine($"FAILED {name}: {failure}");
}
