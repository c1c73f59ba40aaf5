//go:build unix

package fencepost

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestLocks(t *testing.T) {
	t.Parallel()
	s := startServer(t)

	s.run(t, "a job holds the lock, and its error is returned", func(t *testing.T, l *Locks, name string) {
		stages, failure := record(l), errors.New("the job has failed")
		err := l.Do(t.Context(), name, Options{}, func(_ context.Context, lease *Lease) error {
			equal(t, readMap(s.ask(t, "KGET", name))["token"], any(lease.Token()))
			equal(t, s.admin.SetNX(t.Context(), name, "rival", time.Minute).Val(), false)
			return failure
		})
		equal(t, err, failure)
		equal(t, s.isHeld(t, name), false)
		equal(t, stages(), "wait acquire release")
	})

	s.run(t, "a lock from SET NX is taken", func(t *testing.T, l *Locks, name string) {
		stages := record(l)
		s.ask(t, "SET", name, "rival", "NX")
		outcome(t, l.Do(t.Context(), name, Options{}, nothing), ErrTaken, name)
		outcome(t, l.Do(t.Context(), name, Options{Wait: 200 * time.Millisecond}, nothing), ErrTaken)
		equal(t, stages(), "wait fail wait fail")
	})

	s.run(t, "a panic in the job or the hook releases", func(t *testing.T, l *Locks, name string) {
		panics := func(job Job) {
			defer func() { equal(t, recover(), any("panic")) }()
			_ = l.Do(t.Context(), name, Options{TTL: time.Hour}, job)
		}
		panics(func(context.Context, *Lease) error { panic("panic") })
		equal(t, s.isHeld(t, name), false)
		l.OnEvent = func(_ context.Context, event Event) {
			if event.Stage == StageAcquire {
				panic("panic")
			}
		}
		panics(nothing)
		must(t, l.Close())
		equal(t, s.isHeld(t, name), false)
	})

	s.run(t, "a handle outlives its context, and any goroutine releases it", func(t *testing.T, l *Locks, name string) {
		ctx, cancel := context.WithCancel(t.Context())
		lease, err := l.Acquire(ctx, name, Options{})
		must(t, err)
		cancel()
		must(t, lease.Context().Err())
		must(t, <-start(func() error { return lease.Release(t.Context()) }))
		must(t, lease.Release(t.Context()))
		equal(t, s.isHeld(t, name), false)
		equal(t, lease.Context().Err(), context.Canceled)
		outcome(t, lease.Err(), ErrLost, "already released")
	})

	s.run(t, "the owner has the host, the process and the label", func(t *testing.T, l *Locks, name string) {
		lease := take(t, l, name, Options{Label: "trace 7"})
		host, _ := os.Hostname()
		prefix := regexp.QuoteMeta(fmt.Sprintf("%s:%d:label(trace 7):", host, os.Getpid()))
		equal(t, regexp.MustCompile("^"+prefix+`[\da-f-]{36}$`).MatchString(lease.Owner()), true)
		holders, err := l.Holders(t.Context(), name)
		must(t, err)
		equal(t, fmt.Sprint(holders), fmt.Sprint([]Holder{{Owner: lease.Owner(), Token: lease.Token()}}))
	})

	s.run(t, "a name is any text, and a wait any duration", func(t *testing.T, l *Locks, name string) {
		name += " Größe 日本\r\nPING"
		s.ask(t, "SET", name, "rival")
		waiter := start(func() error { return l.Do(t.Context(), name, Options{Wait: Forever - 1}, nothing) })
		s.untilWaiting(t, name, 1)
		s.ask(t, "DEL", name)
		must(t, <-waiter)
	})

	s.run(t, "readers exclude a writer, and permits run out", func(t *testing.T, l *Locks, name string) {
		for _, options := range []Options{{Shared: true}, {Limit: 2}} {
			first, second := take(t, l, name, options), take(t, l, name, options)
			outcome(t, l.Do(t.Context(), name, Options{}, nothing), ErrTaken)
			outcome(t, l.Do(t.Context(), name, Options{Limit: 2}, nothing), ErrTaken)
			must(t, errors.Join(first.Release(t.Context()), second.Release(t.Context())))
		}
	})

	s.run(t, "several locks have a token each, and are lost together", func(t *testing.T, l *Locks, name string) {
		names := []string{name + "b", name + "a"}
		err := l.DoAll(t.Context(), names, Options{}, func(_ context.Context, lease *Lease) error {
			for i, token := range lease.Tokens() {
				equal(t, readMap(s.ask(t, "KGET", names[i]))["token"], any(token))
			}
			s.ask(t, "KFORCE", names[1])
			return nil
		})
		outcome(t, err, ErrLost)
		equal(t, s.isHeld(t, names[0]), false)
	})

	s.run(t, "a minimum hold outlasts the job and a crash", func(t *testing.T, l *Locks, name string) {
		lease := take(t, l, name, Options{MinHold: time.Hour})
		equal(t, s.ask(t, "PTTL", name).(int64) > 3_000_000, true)
		must(t, lease.Release(t.Context()))
		equal(t, s.ask(t, "PTTL", name).(int64) > 3_000_000, true)
	})

	s.run(t, "a hung job loses its lock at the maximum hold", func(t *testing.T, l *Locks, name string) {
		lease := take(t, l, name, Options{TTL: 5 * time.Second, MaxHold: 300 * time.Millisecond})
		<-lease.Context().Done()
		outcome(t, context.Cause(lease.Context()), ErrLost, "MaxHold")
		must(t, l.Do(t.Context(), name, waiting, nothing))
	})

	s.run(t, "a cancelled job is extended until it returns", func(t *testing.T, l *Locks, name string) {
		stages := record(l)
		ctx, cancel := context.WithCancel(t.Context())
		err := l.Do(ctx, name, Options{TTL: 6 * time.Second}, func(ctx context.Context, lease *Lease) error {
			cancel()
			until(t, func() bool { return strings.Count(stages(), "extend") >= 3 })
			must(t, lease.Err())
			equal(t, s.isHeld(t, name), true)
			return ctx.Err()
		})
		outcome(t, err, context.Canceled)
	})

	s.run(t, "a loss ends the job's context, and is no cancellation", func(t *testing.T, l *Locks, name string) {
		stages := record(l)
		err := l.Do(t.Context(), name, Options{TTL: 6 * time.Second}, func(ctx context.Context, _ *Lease) error {
			s.ask(t, "KFORCE", name)
			<-ctx.Done()
			return ctx.Err()
		})
		outcome(t, err, ErrLost, "by force")
		until(t, func() bool { return strings.Count(stages(), "lose") == 1 })
	})

	s.run(t, "a new token is named as the reason of a loss", func(t *testing.T, l *Locks, name string) {
		lease := take(t, l, name, Options{TTL: 6 * time.Second})
		script := "redis.call('DEL', KEYS[1]) return redis.call('KLOCK', KEYS[1], ARGV[1], 600000)"
		s.ask(t, "EVAL", script, 1, name, lease.Owner())
		<-lease.Context().Done()
		outcome(t, lease.Release(t.Context()), ErrLost, "new token")
		equal(t, s.isHeld(t, name), false)
	})

	s.run(t, "Close ends waits, and leaves jobs their locks", func(t *testing.T, l *Locks, name string) {
		lease := take(t, l, name, Options{})
		waiter := start(func() error { return l.Do(t.Context(), name, waiting, nothing) })
		s.untilWaiting(t, name, 1)
		must(t, l.Close())
		equal(t, readMap(s.ask(t, "KGET", name))["waiters"], any(int64(0)))
		outcome(t, <-waiter, ErrClosed)
		outcome(t, l.Do(t.Context(), name, Options{}, nothing), ErrClosed)
		must(t, lease.Release(t.Context()))
		equal(t, s.isHeld(t, name), false)
	})

	s.run(t, "a standby leads after the leader, and a follower sees both", func(t *testing.T, l *Locks, name string) {
		next, stop := iter.Pull2(l.Follow(t.Context(), name))
		defer stop()
		follow := func() *Holder { leader, err, _ := next(); must(t, err); return leader }
		resign := make(chan struct{})
		stand := func(value string) <-chan error {
			lead := func(context.Context, *Lease) error { <-resign; return nil }
			return start(func() error { return l.Elect(t.Context(), name, Candidate{Value: value}, lead) })
		}
		equal(t, follow(), nil)
		first := stand("a:value(b)\nc")
		equal(t, follow().Value, "a:value(b)\nc")
		second := stand("")
		s.untilWaiting(t, name, 1)
		resign <- struct{}{}
		must(t, <-first)
		leader := follow()
		if leader == nil {
			leader = follow()
		}
		equal(t, strings.Contains(leader.Owner, ":election-candidate:"), true)
		close(resign)
		must(t, <-second)
		equal(t, follow(), nil)
	})

	s.run(t, "wrong arguments take no lock", func(t *testing.T, l *Locks, name string) {
		stages := record(l)
		for _, options := range []Options{{TTL: 30}, {Wait: -1}, {Limit: -1}, {Shared: true, Limit: 2}} {
			equal(t, l.Do(t.Context(), name, options, nothing) != nil, true)
		}
		for _, names := range [][]string{nil, {""}, {name, name}} {
			equal(t, l.DoAll(t.Context(), names, Options{}, nothing) != nil, true)
		}
		equal(t, stages(), "")
	})
}

// This test isn't parallel, because it moves the clock of the whole process.
func TestSuspension(t *testing.T) {
	s := startServer(t)
	l := open(t, s.admin)
	stages := record(l)
	outer := take(t, l, "outer", Options{TTL: time.Hour})
	inner, err := l.Acquire(t.Context(), "inner", Options{TTL: 6 * time.Hour})
	must(t, err)
	err = l.Do(outer.Context(), "job", Options{TTL: 100 * time.Hour}, func(ctx context.Context, _ *Lease) error {
		clock.Lock()
		clock.bootedAt, clock.lookedAt = clock.bootedAt.Add(3*time.Hour), time.Time{}
		clock.Unlock()
		equal(t, ctx.Err(), context.Canceled)
		outcome(t, context.Cause(ctx), ErrLost, `"outer"`)
		return nil
	})
	must(t, err)
	until(t, func() bool { return strings.Contains(stages(), "extend") })
	must(t, inner.Release(t.Context()))
}
