package fencepost

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"uuid"
)

// Forever is a value for [Options.Wait]. Such a wait outlasts outages, and logs them with slog.
const Forever time.Duration = math.MaxInt64

// Options describes how to take a lock. The zero value is a single try for an exclusive lock.
type Options struct {
	// TTL is how long the lock outlives a crashed holder. The default is 30 seconds.
	TTL time.Duration
	// Wait is how long the call waits in the queue, up to [Forever]. The default is a single try.
	Wait time.Duration
	// Shared takes the read lock, which excludes only writers.
	Shared bool
	// Limit takes one of this many permits of a semaphore.
	Limit int
	// MinHold keeps the lock for this long after its grant, even if it is released earlier.
	MinHold time.Duration
	// MaxHold is the time after which the lease is lost and no longer extended, so that the lock
	// expires. Without it, a job that hangs keeps its lock until the process ends.
	MaxHold time.Duration
	// Label becomes part of the owner, for example a trace id.
	Label string
	// Reentrant joins the lease that the context carries, if that is still trusted, and is exclusive
	// or has the same mode. That lease keeps its options, and the last one to leave releases it.
	Reentrant bool
}

// terms are the arguments of a call.
type terms struct {
	Options
	names       []string
	isCandidate bool
	value       string
}

// complete checks the arguments, and fills in the defaults.
func (t *terms) complete() error {
	t.names = slices.Clone(t.names)
	t.TTL = cmp.Or(t.TTL, 30*time.Second)
	switch {
	case len(t.names) == 0 || slices.Contains(t.names, ""):
		return errors.New("a lock needs a name")
	case len(slices.Compact(slices.Sorted(slices.Values(t.names)))) < len(t.names):
		return fmt.Errorf("the names %q contain a lock twice", t.names)
	case t.TTL < 100*time.Millisecond:
		return fmt.Errorf("a lock's TTL must be at least 100ms, but is %v", t.TTL)
	case t.Wait < 0 || t.MinHold < 0 || t.MaxHold < 0 || t.Limit < 0:
		return errors.New("a lock's Wait, MinHold, MaxHold and Limit can't be negative")
	case t.Shared && t.Limit > 0 || !t.isExclusive() && len(t.names) > 1:
		return errors.New("a call can have only one of Shared, Limit and several names")
	}
	t.TTL = max(t.TTL, t.MinHold) // The minimum hold must survive a crash.
	return nil
}

func (t *terms) isExclusive() bool {
	return !t.Shared && t.Limit == 0
}

func (t *terms) subject() string {
	if len(t.names) == 1 {
		return fmt.Sprintf("the lock %q", t.names[0])
	}
	return fmt.Sprintf("the locks %q", t.names)
}

var hostname = sync.OnceValue(func() string {
	name, _ := os.Hostname()
	return cmp.Or(name, "unknown")
})

// newOwner follows rule 1. The server recognizes a standby by the two forms for candidates.
func (t *terms) newOwner() string {
	parts := []string{hostname(), strconv.Itoa(os.Getpid())}
	if t.Label != "" {
		parts = append(parts, "label("+t.Label+")")
	}
	if t.isCandidate && t.value == "" {
		parts = append(parts, "election-candidate")
	}
	parts = append(parts, uuid.NewV4().String())
	if t.value != "" {
		parts = append(parts, "value("+t.value+")")
	}
	return strings.Join(parts, ":")
}
