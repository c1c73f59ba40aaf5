//go:build unix

package fencepost

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

func TestClient(t *testing.T) {
	t.Parallel()
	s := startServer(t)

	s.run(t, "a message wakes its waiter", func(t *testing.T, l *Locks, name string) {
		var hasSubscribed atomic.Bool
		intercept(l, "NOTIFY", func(ctx context.Context, command redis.Cmder, next redis.ProcessHook) error {
			err := next(ctx, command)
			if _, ticket, ok := readPlace(command.(*redis.Cmd).Val()); ok {
				command.(*redis.Cmd).SetVal([]any{time.Hour.Milliseconds(), ticket})
				hasSubscribed.Store(true)
			}
			return err
		})
		began := time.Now()
		s.handOver(t, l, name, func() { until(t, hasSubscribed.Load) })
		equal(t, time.Since(began) < waiting.Wait, true)
	})

	s.run(t, "a user without +subscribe polls", func(t *testing.T, _ *Locks, name string) {
		s.ask(t, "ACL", "SETUSER", name, "on", ">secret", "~*", "+klock", "+kextend", "+kunlock", "+kget")
		l := s.open(t, redis.Options{Username: name, Password: "secret"})
		s.handOver(t, l, name, func() { equal(t, len(l.listener.notifyWords()), 0) })
	})

	s.run(t, "only a client that stays closed refuses a call", func(t *testing.T, _ *Locks, name string) {
		client := s.connect(t, redis.Options{})
		l := open(t, client)
		var hasFailed atomic.Bool
		intercept(l, name, func(ctx context.Context, command redis.Cmder, next redis.ProcessHook) error {
			if !hasFailed.Swap(true) {
				return redis.ErrClosed
			}
			return next(ctx, command)
		})
		must(t, l.Do(t.Context(), name, Options{}, nothing))
		equal(t, hasFailed.Load(), true)
		must(t, client.Close())
		outcome(t, l.Do(t.Context(), name, Options{}, nothing), ErrRefused, "client is closed")
	})

	s.run(t, "a login without a password applies", func(t *testing.T, _ *Locks, name string) {
		s.ask(t, "ACL", "SETUSER", name, "on", "nopass", "~shop:*", "+@all")
		l := s.open(t, redis.Options{Username: name, AuthEmptyPassword: true})
		outcome(t, l.Do(t.Context(), "billing:1", Options{}, nothing), ErrRefused, "NOPERM")
		must(t, l.Do(t.Context(), "shop:1", Options{}, nothing))
	})

	s.run(t, "a wrong password is refused, also by Sentinel and a cluster", func(t *testing.T, _ *Locks, name string) {
		for _, options := range []redis.UniversalOptions{{}, {MasterName: "mymaster"}, {IsClusterMode: true}} {
			options.Addrs, options.Username, options.Password = []string{s.address}, name, "wrong"
			options.SentinelUsername, options.SentinelPassword = name, "wrong"
			options.DialerRetries = 1
			client := redis.NewUniversalClient(&options)
			t.Cleanup(func() { _ = client.Close() })
			outcome(t, open(t, client).Elect(t.Context(), name, Candidate{}, nothing), ErrRefused, "WRONGPASS")
		}
	})

	s.run(t, "the client's database and hooks apply", func(t *testing.T, _ *Locks, name string) {
		client := s.connect(t, redis.Options{DB: 3})
		l := open(t, client)
		intercept(l, name, func(ctx context.Context, command redis.Cmder, next redis.ProcessHook) error {
			command.Args()[1] = "shop:" + name
			if err := next(ctx, command); err != nil {
				return fmt.Errorf("traced: %w", err)
			}
			return nil
		})
		lease := take(t, l, name, Options{})
		equal(t, client.Get(t.Context(), "shop:"+name).Val(), lease.Owner())
		equal(t, client.SetNX(t.Context(), name, "rival", time.Minute).Val(), false)
		outcome(t, l.Do(t.Context(), name, Options{}, nothing), ErrTaken)
	})

	s.run(t, "a copy passes a silent command, which then takes no lock", func(t *testing.T, l *Locks, name string) {
		var count atomic.Int32
		resume, delayed := make(chan struct{}), make(chan error)
		intercept(l, "KLOCK", func(ctx context.Context, command redis.Cmder, next redis.ProcessHook) error {
			switch count.Add(1) {
			case 1:
				<-resume
				delayed <- next(context.WithoutCancel(ctx), command)
				return io.EOF
			case 2:
				return io.EOF
			}
			return next(ctx, command)
		})
		must(t, l.Do(t.Context(), name, Options{}, nothing))
		close(resume)
		equal(t, <-delayed != nil, true)
		equal(t, s.isHeld(t, name), false)
	})

	s.run(t, "a link that is too slow for the TTL is an outage", func(t *testing.T, l *Locks, name string) {
		intercept(l, "KLOCK", func(ctx context.Context, command redis.Cmder, next redis.ProcessHook) error {
			time.Sleep(50 * time.Millisecond)
			return next(ctx, command)
		})
		outcome(t, l.Do(t.Context(), name, Options{TTL: 100 * time.Millisecond}, nothing), ErrOutage, "TTL")
	})

	s.run(t, "a dial's timeout is an outage, which a standby outlasts", func(t *testing.T, _ *Locks, name string) {
		var isUp atomic.Bool
		l := s.open(t, redis.Options{Dialer: func(_ context.Context, network, address string) (net.Conn, error) {
			if !isUp.Load() {
				return nil, context.DeadlineExceeded
			}
			return net.Dial(network, address)
		}})
		standby := start(func() error { return l.Elect(t.Context(), name, Candidate{}, nothing) })
		outcome(t, l.Do(t.Context(), name, Options{Wait: time.Second}, nothing), ErrOutage)
		isUp.Store(true)
		must(t, <-standby)
	})

	s.run(t, "extensions pass stuck waiters in a pool of two", func(t *testing.T, _ *Locks, name string) {
		l := s.open(t, redis.Options{PoolSize: 2})
		var extended sync.Once
		resume := make(chan struct{})
		l.OnEvent = func(_ context.Context, event Event) {
			if event.Stage == StageExtend {
				extended.Do(func() { close(resume) })
			}
		}
		intercept(l, "QUEUE", func(ctx context.Context, command redis.Cmder, next redis.ProcessHook) error {
			select {
			case <-resume:
			default: // This occupies a connection, as a slow reply does.
				_ = next(ctx, redis.NewCmd(ctx, "KLOCK", name, "stuck", 1000, "WAIT", 4000))
			}
			return next(ctx, command)
		})
		lease := take(t, l, name, Options{TTL: 6 * time.Second})
		var waiters []<-chan error
		for range 20 {
			waiters = append(waiters, start(func() error { return l.Do(t.Context(), name, waiting, nothing) }))
		}
		select {
		case <-resume:
		case <-lease.Context().Done():
		}
		must(t, lease.Release(t.Context()))
		for _, waiter := range waiters {
			must(t, <-waiter)
		}
	})
}

func TestEachKindOfClientSubscribesAndHandsLockOver(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--nodes", "3")
	for name, options := range map[string]redis.UniversalOptions{
		"RESP2": {Protocol: 2}, "one connection": {PoolSize: 1},
		"Sentinel": {MasterName: "mymaster"}, "cluster": {IsClusterMode: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			options.Addrs = []string{s.address}
			client := redis.NewUniversalClient(&options)
			t.Cleanup(func() { _ = client.Close() })
			l := open(t, client)
			s.handOver(t, l, name, func() { until(t, func() bool { return l.listener.notifyWords() != nil }) })
			must(t, l.DoAll(t.Context(), []string{"{" + name + "}a", "{" + name + "}b"}, Options{}, nothing))
		})
	}
}

func (s *server) handOver(t *testing.T, l *Locks, name string, meanwhile func()) {
	lease := take(t, l, name, Options{})
	waiter := start(func() error { return l.Do(t.Context(), name, waiting, nothing) })
	s.untilWaiting(t, name, 1)
	holders, err := l.Holders(t.Context(), name)
	must(t, err)
	equal(t, holders[0].Owner, lease.Owner())
	meanwhile()
	must(t, lease.Release(t.Context()))
	must(t, <-waiter)
}

func TestDeadlineEndsCallOnFrozenNode(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	l := s.open(t, redis.Options{ReadTimeout: -1})
	lease := take(t, l, "held", Options{TTL: time.Hour})
	thaw := s.freeze(t)
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	outcome(t, l.Do(ctx, "order", Options{TTL: time.Hour}, nothing), context.DeadlineExceeded)
	must(t, lease.Release(ctx))
	// Neither call has waited for its release, because both releases are still pending.
	l.idle.L.Lock()
	pendingCount := l.busyCount
	l.idle.L.Unlock()
	equal(t, pendingCount, 2)
	thaw()
	must(t, l.Close())
	equal(t, s.ask(t, "EXISTS", "order", "held"), any(int64(0)))
}

type errorReply string

func (e errorReply) Error() string { return string(e) }
func (errorReply) RedisError()     {}

func TestKindsOfErrors(t *testing.T) {
	noMaster := fmt.Errorf("all sentinels are unreachable: %w", errors.Join(redis.Nil))
	equal(t, isNilReply(noMaster), false)
	for _, err := range []error{noMaster, io.EOF, errorReply("TRYAGAIN later"), errorReply("LATE")} {
		equal(t, isTemporary(err), true)
	}
	recovering := errorReply("TRYAGAIN the server has recovered from a backup")
	for _, err := range []error{recovering, errorReply("ERR unknown command")} {
		equal(t, isTemporary(err), false)
	}
}
