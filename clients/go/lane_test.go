//go:build unix

package fencepost

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

func TestBatch(t *testing.T) {
	t.Parallel()
	s := startServer(t)

	s.run(t, "each member passes the hooks once, and gets its own reply", func(t *testing.T, _ *Locks, name string) {
		s.ask(t, "ACL", "SETUSER", name, "on", ">secret", "~shop:*", "+@all")
		client := s.connect(t, redis.Options{Username: name, Password: "secret", DB: 3, PoolSize: 2})
		l := open(t, client)
		client.AddHook(prefixer{})
		must(t, client.SetNX(t.Context(), "shop:taken", "rival", time.Hour).Err())
		gone, cancel := context.WithCancel(t.Context())
		var replies [4]any
		lock := func(at int, ctx context.Context, prefix, key string) func() error {
			return func() error {
				ctx = context.WithValue(ctx, prefixer{}, prefix)
				a := l.sender.ask(ctx, l.sender.acquisitions, now().Add(time.Minute), "KLOCK", key, name, 600_000)
				replies[at] = a.reply
				return a.err
			}
		}
		results, send := gather(t, l.sender.acquisitions,
			lock(0, gone, "shop:", "gone"), lock(1, t.Context(), "billing:", "forbidden"),
			lock(2, t.Context(), "shop:", "taken"), lock(3, t.Context(), "shop:", "free"))
		cancel()
		outcome(t, <-results[0], context.Canceled)
		send()
		outcome(t, <-results[1], ErrRefused, "NOPERM")
		must(t, <-results[2])
		must(t, <-results[3])
		equal(t, replies[2], nil)
		equal(t, replies[3].(int64) > 0, true)
		keys := slices.Sorted(slices.Values(client.Keys(t.Context(), "*").Val()))
		equal(t, slices.Equal(keys, []string{"shop:free", "shop:taken"}), true)
		equal(t, client.PoolStats().PipelineStats.TotalConns, 1)
	})

	s.run(t, "a repetition leaves a silent member behind", func(t *testing.T, _ *Locks, name string) {
		l := s.open(t, redis.Options{ReadTimeout: -1, PoolSize: 20})
		var pingCount atomic.Int32
		intercept(l, "PING", func(ctx context.Context, command redis.Cmder, next redis.ProcessHook) error {
			pingCount.Add(1)
			return next(ctx, command)
		})
		ask := func(words ...any) func() error {
			return func() error {
				return l.sender.ask(t.Context(), l.sender.acquisitions, now().Add(time.Minute), words...).err
			}
		}
		results, send := gather(t, l.sender.acquisitions, ask("BLPOP", name, 0), ask("PING"))
		send()
		must(t, <-results[1])
		equal(t, pingCount.Load() > 1, true)
	})
}

// gather blocks the lane, so that the tasks' commands form one batch, in their order.
func gather(t *testing.T, via *lane, tasks ...func() error) (results []<-chan error, send func()) {
	for range cap(via.connections) {
		via.connections <- struct{}{}
	}
	for _, task := range tasks {
		results = append(results, start(task))
		until(t, func() bool {
			via.mutex.Lock()
			defer via.mutex.Unlock()
			return via.open != nil && len(via.open.members) == len(results)
		})
	}
	return results, func() {
		for range cap(via.connections) {
			<-via.connections
		}
	}
}

// A prefixer is a hook that takes a key prefix from the context, also for a pipeline.
type prefixer struct{}

func (p prefixer) apply(ctx context.Context, commands ...redis.Cmder) {
	for _, command := range commands {
		if command.Name() == "klock" {
			command.Args()[1] = ctx.Value(p).(string) + command.Args()[1].(string)
		}
	}
}

func (prefixer) DialHook(next redis.DialHook) redis.DialHook { return next }

func (p prefixer) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, command redis.Cmder) error {
		p.apply(ctx, command)
		return next(ctx, command)
	}
}

func (p prefixer) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, commands []redis.Cmder) error {
		p.apply(ctx, commands...)
		return next(ctx, commands)
	}
}
