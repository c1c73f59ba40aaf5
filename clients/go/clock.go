package fencepost

import (
	"context"
	"os"
	"runtime"
	"strings"
	"sync"
	"time"
)

var clock = struct {
	sync.Mutex
	bootedAt, lookedAt time.Time
	lead               time.Duration // of the uptime over Go's monotonic clock
}{bootedAt: time.Now().Add(-readUptime())}

// now is like time.Now, but also counts the time in which the machine was suspended. It follows
// only steps of more than a second, because some containers have no finer uptime.
func now() time.Time {
	clock.Lock()
	defer clock.Unlock()
	if time.Since(clock.lookedAt) > time.Millisecond {
		uptime := readUptime() // This comes first, so that a pause here can't look like a step.
		clock.lookedAt = time.Now()
		if lead := uptime - clock.lookedAt.Sub(clock.bootedAt); lead > clock.lead+time.Second {
			clock.lead = lead
		}
	}
	return time.Now().Add(clock.lead)
}

// readUptime uses the wall clock outside Linux. Setting that forward can only end trust early.
func readUptime() time.Duration {
	if runtime.GOOS != "linux" {
		return time.Duration(time.Now().UnixNano())
	}
	text, _ := os.ReadFile("/proc/uptime")
	seconds, _, _ := strings.Cut(string(text), " ")
	uptime, _ := time.ParseDuration(seconds + "s")
	return uptime
}

// sleep returns after the duration, at a signal on wake, or when ctx ends.
func sleep(ctx context.Context, duration time.Duration, wake <-chan struct{}) {
	select {
	case <-time.After(duration):
	case <-wake:
	case <-ctx.Done():
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// toMs rounds a positive duration up, so that the server never keeps a lock for less than asked.
func toMs(duration time.Duration) int64 {
	return (duration - 1).Milliseconds() + 1
}
