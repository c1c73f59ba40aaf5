using System.Diagnostics;
using System.Runtime.InteropServices;

namespace Fencepost;

/// <summary>A monotonic clock that counts a suspension of the machine, which <see cref="Stopwatch"/> does only on Windows.</summary>
internal static partial class Clock
{
    private const int LinuxBootTime = 7;
    private const int MacMonotonic = 6;

    public static double NowMs
    {
        get
        {
            if (!OperatingSystem.IsLinux() && !OperatingSystem.IsMacOS()) return Stopwatch.GetElapsedTime(0).TotalMilliseconds;
            if (GetTime(OperatingSystem.IsLinux() ? LinuxBootTime : MacMonotonic, out var time) != 0)
            {
                throw new PlatformNotSupportedException("clock_gettime has failed, so no lease can be trusted.");
            }
            return (time.Seconds * 1e3) + (time.Nanoseconds / 1e6);
        }
    }

    /// <summary>Returns when the task has ended, the time has come, or the token is cancelled. Never throws.</summary>
    public static async Task WaitAsync(Task task, double untilMs, CancellationToken stop)
    {
        for (double leftMs; !task.IsCompleted && !stop.IsCancellationRequested && (leftMs = untilMs - NowMs) > 0;)
        {
            // Timers miss a suspension, so each one runs for at most a second.
            var step = TimeSpan.FromMilliseconds(Math.Ceiling(Math.Min(leftMs, 1_000)));
            await task.WaitAsync(step, stop).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    /// <summary>Returns when the time has come, or the token is cancelled. Never throws.</summary>
    public static Task SleepAsync(double untilMs, CancellationToken stop) => WaitAsync(new TaskCompletionSource().Task, untilMs, stop);

    [LibraryImport("libc", EntryPoint = "clock_gettime")]
    private static partial int GetTime(int clock, out TimeSpec time);

    [StructLayout(LayoutKind.Sequential)]
    private readonly record struct TimeSpec(nint Seconds, nint Nanoseconds);
}
