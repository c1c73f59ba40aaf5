//go:build unix

package fencepost

import (
	"context"
	"errors"
	"testing"
	"time"
)

func TestNesting(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	reentrant := Options{Reentrant: true}

	s.run(t, "a call can't pass its caller's lease", func(t *testing.T, l *Locks, name string) {
		for _, each := range []struct {
			outer, inner Options
			want         error
		}{
			{Options{}, Options{}, ErrTaken},
			{Options{}, Options{Shared: true}, ErrTaken},
			{Options{Shared: true}, Options{}, ErrTaken},
			{Options{Shared: true}, reentrant, ErrTaken},
			{Options{Shared: true}, Options{Limit: 2}, ErrTaken},
			{Options{Limit: 1}, Options{Limit: 1}, ErrTaken},
			{Options{Limit: 2}, Options{Limit: 2}, nil},
			{Options{Shared: true}, Options{Shared: true}, nil},
			{Options{}, Options{Shared: true, Reentrant: true}, nil},
			{Options{Limit: 1}, Options{Limit: 1, Reentrant: true}, nil},
		} {
			outcome(t, l.Do(t.Context(), name, each.outer, func(ctx context.Context, _ *Lease) error {
				return l.Do(ctx, name, each.inner, nothing)
			}), each.want)
		}
	})

	s.run(t, "a timeout says that the caller holds the lock", func(t *testing.T, l *Locks, name string) {
		held := take(t, l, name, Options{}).Context()
		brief, cancel := context.WithTimeout(held, 50*time.Millisecond)
		defer cancel()
		equal(t, errors.Is(l.Do(brief, name, Options{Wait: Forever}, nothing), ErrHeldByCaller), true)
		equal(t, errors.Is(l.Do(held, name, Options{}, nothing), ErrHeldByCaller), true)
		equal(t, errors.Is(l.Do(t.Context(), name, Options{}, nothing), ErrHeldByCaller), false)
	})

	s.run(t, "a goroutine that the holder has started waits its turn", func(t *testing.T, l *Locks, name string) {
		child := make(chan error)
		must(t, l.Do(t.Context(), name, Options{}, func(ctx context.Context, _ *Lease) error {
			go func() { child <- l.Do(context.WithoutCancel(ctx), name, Options{Wait: Forever}, nothing) }()
			s.untilWaiting(t, name, 1)
			return nil
		}))
		must(t, <-child)
	})

	s.run(t, "the last one to leave releases the lock", func(t *testing.T, l *Locks, name string) {
		stages := record(l)
		outer := take(t, l, name, Options{})
		must(t, l.Do(outer.Context(), name, reentrant, nothing))
		inner, err := l.Acquire(outer.Context(), name, reentrant)
		must(t, err)
		equal(t, inner.Token(), outer.Token())
		must(t, outer.Release(t.Context()))
		equal(t, s.isHeld(t, name), true)
		must(t, inner.Context().Err())
		must(t, inner.Release(t.Context()))
		equal(t, s.isHeld(t, name), false)
		equal(t, stages(), "wait acquire release")
	})

	s.run(t, "only the context's own leases can be joined", func(t *testing.T, l *Locks, name string) {
		outer := take(t, l, name, Options{})
		outcome(t, l.Do(t.Context(), name, reentrant, nothing), ErrTaken)
		outcome(t, open(t, s.admin).Do(outer.Context(), name, reentrant, nothing), ErrTaken)
		must(t, outer.Release(t.Context()))
		take(t, l, name, Options{})
		outcome(t, l.Do(context.WithoutCancel(outer.Context()), name, reentrant, nothing), ErrTaken)
	})

	s.run(t, "a call joins one of several locks, through another lease", func(t *testing.T, l *Locks, name string) {
		names := []string{name + "a", name + "b"}
		must(t, l.DoAll(t.Context(), names, Options{}, func(ctx context.Context, outer *Lease) error {
			outcome(t, l.DoAll(ctx, []string{names[0], name}, reentrant, nothing), ErrTaken)
			return l.Do(ctx, name, Options{}, func(ctx context.Context, _ *Lease) error {
				return l.Do(ctx, names[1], reentrant, func(_ context.Context, inner *Lease) error {
					equal(t, inner.Token(), outer.Tokens()[1])
					return nil
				})
			})
		}))
	})

	s.run(t, "a loss reaches all who share the lease", func(t *testing.T, l *Locks, name string) {
		outer := take(t, l, name, Options{TTL: 6 * time.Second})
		outcome(t, l.Do(outer.Context(), name, reentrant, func(ctx context.Context, _ *Lease) error {
			s.ask(t, "KFORCE", name)
			<-ctx.Done()
			return nil
		}), ErrLost)
		outcome(t, context.Cause(outer.Context()), ErrLost)
	})
}
