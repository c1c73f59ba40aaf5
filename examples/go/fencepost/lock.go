// Package fencepost runs jobs under Fencepost locks. Copy this file into your project.
// It needs Go 1.24 or later, and works with go-redis 9.7 to 9.24. Before 9.20, a wrong password
// or certificate for Sentinel may look like an outage.
//
// One node or a load balancer needs only an address, a login and TLSConfig. With Sentinel, use:
//
//	redis.NewFailoverClient(&redis.FailoverOptions{
//		MasterName: "mymaster", SentinelAddrs: addresses, TLSConfig: &tls.Config{RootCAs: ca},
//		Username: "app", Password: password, SentinelUsername: "app", SentinelPassword: password,
//		ReadTimeout: 2 * time.Second, MaxRetries: -1, // to leave a frozen Sentinel quickly
//	})
package fencepost

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// Use errors.Is to find these in the error of Do.
var (
	ErrTaken       = errors.New("another owner holds the lock")
	ErrUnavailable = errors.New("the lock server didn't reply in time")
	ErrLost        = errors.New("the lock was lost")

	errNotExtended = errors.New("the lease wasn't extended in time")
)

const (
	replyTimeout   = 5 * time.Second // A node without a leader replies within four seconds.
	releaseTimeout = 10 * time.Second
	gracePeriod    = 2 * time.Second // The result of a wait may arrive this long after its end.
	pollPause      = 10 * time.Millisecond
	retryPause     = 100 * time.Millisecond
	roundSize      = 500
)

// Locks is safe for concurrent use. Create one for your whole program.
type Locks struct {
	options *redis.Options
	wake    chan struct{}
	client  *redis.Client // Only the loop uses client and conn.
	conn    *redis.Conn

	mu                  sync.Mutex
	requests            []*request // in the order of their calls
	lastID              int64
	failure             error // the last round's temporary error
	isRunning, isClosed bool
}

// New takes a client from redis.NewClient or redis.NewFailoverClient, and uses its dialer and login
// for one connection of its own. The client's pool would resend commands on other connections, and
// each idle connection to a frozen node would cost a holder one more timeout.
func New(client *redis.Client) *Locks {
	return &Locks{options: client.Options(), wake: make(chan struct{}, 1)}
}

// Close closes the connection, but not your client. Call it after your last Do has returned.
func (l *Locks) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isClosed = true
	l.start()
}

// Do waits up to `wait` for the lock, runs the job, and releases the lock. A wait of 0 tries once.
// The lease is extended until the job returns. If the lock is lost, the job's context is cancelled
// with the cause ErrLost, and Do returns ErrLost in addition to the job's own error.
func (l *Locks) Do(ctx context.Context, name string, ttl, wait time.Duration,
	job func(ctx context.Context, token int64) error) (err error) {
	if name == "" || ttl < time.Millisecond || wait < 0 {
		return fmt.Errorf("lock %q needs a name, a ttl of at least 1ms and a wait >= 0", name)
	}
	s := &lease{locks: l, name: name, owner: rand.Text(), ttl: ttl}
	defer func() { err = errors.Join(err, s.release()) }()
	if err := s.acquire(ctx, wait); err != nil {
		return fmt.Errorf("can't acquire %q: %w", name, err)
	}
	s.Context, s.cancel = context.WithCancelCause(ctx)
	defer s.cancel(nil)
	// A cancelled job needs its lock until it has returned.
	running, stop := context.WithCancel(context.Background())
	loss := make(chan error, 1)
	go func() { loss <- s.extend(running) }()
	defer func() { stop(); err = errors.Join(err, <-loss) }()
	return job(s, s.token)
}

// A lease is the state of one call of Do, and also the context of its job.
type lease struct {
	context.Context
	cancel       context.CancelCauseFunc
	locks        *Locks
	name, owner  string
	ttl          time.Duration
	token        int64
	mayBeHeld    bool
	trustedUntil atomic.Pointer[time.Time]
	loss         atomic.Pointer[error]
}

// Err also reads the clock, because the job may run before any timer after the process was paused.
func (s *lease) Err() error {
	if time.Now().After(*s.trustedUntil.Load()) {
		s.lose(errNotExtended)
	}
	return s.Context.Err()
}

func (s *lease) lose(reason error) {
	err := fmt.Errorf("%w: %q: %v", ErrLost, s.name, reason)
	s.loss.CompareAndSwap(nil, &err)
	s.cancel(err)
}

// trust counts from the sending of a command, and leaves a tenth of the lease for clock drift.
func (s *lease) trust(sentAt time.Time) {
	until := sentAt.Add(s.ttl - s.ttl/10)
	s.trustedUntil.Store(&until)
}

func (s *lease) acquire(ctx context.Context, wait time.Duration) error {
	end := time.Now().Add(wait)
	deadline := end.Add(gracePeriod)
	if wait == 0 {
		deadline = deadline.Add(replyTimeout)
	}
	for {
		r := s.locks.send(ctx, deadline, end, "KLOCK", s.name, s.owner, s.ttl.Milliseconds())
		s.mayBeHeld = s.mayBeHeld || r.sendCount > 0
		if r.err != nil {
			return r.err
		} else if r.value == 0 {
			s.mayBeHeld = false
			return ErrTaken
		} else if time.Since(r.sentAt) < s.ttl/3 {
			s.token = r.value
			s.trust(r.sentAt)
			return nil
		}
		// The grant may be old. If this owner still holds the lock, KLOCK renews its lease.
	}
}

// extend renews the lease while the job runs, and returns an error if the lock was lost.
func (s *lease) extend(running context.Context) error {
	for running.Err() == nil && s.loss.Load() == nil {
		until := *s.trustedUntil.Load()
		// Wait until 30 % of the lease has passed.
		sleep(time.Until(until)-s.ttl/5*3, running.Done())
		if time.Now().After(until) {
			s.lose(errNotExtended) // The process was paused, so the server isn't to blame.
			break
		}
		r := s.locks.send(running, until, time.Time{},
			"KEXTEND", s.name, s.owner, s.ttl.Milliseconds())
		switch {
		case r.err == nil && r.value != s.token:
			s.lose(errors.New("the lease has expired or was removed"))
		case r.err != nil && r.err != running.Err():
			s.lose(r.err)
		case time.Now().After(until):
			s.lose(errNotExtended)
		case r.err == nil:
			s.trust(r.sentAt)
		}
	}
	if loss := s.loss.Load(); loss != nil {
		return *loss
	}
	return nil
}

// release also cancels a wait, and releases a grant that is still in flight.
func (s *lease) release() error {
	if !s.mayBeHeld {
		return nil
	}
	deadline := time.Now().Add(releaseTimeout)
	r := s.locks.send(context.Background(), deadline, time.Time{}, "KUNLOCK", s.name, s.owner)
	switch {
	case s.token == 0 || errors.Is(r.err, ErrUnavailable):
		return nil // The job hasn't run, or its result stands. The lease will expire.
	case r.err != nil:
		return fmt.Errorf("can't release %q: %w", s.name, r.err)
	case r.value == 0 && r.sendCount == 1 && s.loss.Load() == nil:
		return fmt.Errorf("%w: %q: the release found no lease", ErrLost, s.name)
	}
	return nil
}

// A request is a command that has no result yet. Locks.mu protects its fields.
type request struct {
	ctx      context.Context // ends with the result, or when the caller gives up
	cancel   context.CancelFunc
	id       int64
	args     []any
	waitEnd  time.Time // zero except for KLOCK
	isQueued bool
	result
}

type result struct {
	value     int64 // 0 for nil
	err       error
	sentAt    time.Time
	sendCount int
}

// send returns a command's result, which the loop gets by repeating the command after temporary
// errors. No round picks the command up after send has returned, so no KLOCK follows its KUNLOCK.
func (l *Locks) send(ctx context.Context, deadline, waitEnd time.Time, args ...any) result {
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	r := &request{ctx: limited, cancel: cancel, args: args, waitEnd: waitEnd}
	r.err = ErrUnavailable
	l.mu.Lock()
	l.lastID++
	r.id = l.lastID
	l.requests = append(l.requests, r)
	l.start()
	l.mu.Unlock()
	<-limited.Done()
	l.mu.Lock()
	defer l.mu.Unlock()
	if ctx.Err() != nil {
		r.err = ctx.Err()
	} else if r.err == ErrUnavailable {
		r.err = errors.Join(ErrUnavailable, l.failure)
	}
	return r.result
}

// start starts or wakes the loop. The caller holds l.mu.
func (l *Locks) start() {
	if !l.isRunning {
		l.isRunning = true
		go l.loop()
	}
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// loop runs while there are requests. The connection stays open for the next one.
func (l *Locks) loop() {
	for l.hasWork() {
		err := l.round()
		l.mu.Lock()
		l.failure = err
		if err != nil {
			// Waits end with their connection, so all are sent again, with the same owners.
			for _, r := range l.requests {
				r.isQueued = false
				if !isTemporary(err) {
					r.finish(nil, err)
				}
			}
		}
		l.mu.Unlock()
		if err == nil {
			sleep(pollPause, l.wake)
		} else {
			l.disconnect()
			time.Sleep(retryPause)
		}
	}
}

func (l *Locks) hasWork() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requests = slices.DeleteFunc(l.requests, (*request).isOver)
	l.isRunning = len(l.requests) > 0
	if !l.isRunning && l.isClosed {
		l.disconnect()
	}
	return l.isRunning
}

// round sends one pipeline, and passes the results to their callers.
func (l *Locks) round() error {
	ctx := context.Background()
	if l.conn == nil {
		if err := l.connect(); err != nil {
			return err
		}
	}
	pipe := l.conn.Pipeline()
	sent := l.fill(pipe)
	poll := pipe.Do(ctx, "KPOLL")
	pipe.Do(ctx, "HELLO") // KPOLL waits for a further command, and this one needs no permission.
	_, _ = pipe.Exec(ctx) // Each command has its own error.

	l.mu.Lock()
	defer l.mu.Unlock()
	polled, failure := poll.Slice()
	results := map[any]any{}
	for _, entry := range polled {
		if pair, ok := entry.([]any); ok && len(pair) == 2 {
			results[pair[0]] = pair[1]
		}
	}
	for _, r := range l.requests {
		value, hasResult := results[r.id]
		err, _ := value.(error)
		if cmd := sent[r]; cmd != nil && !hasResult {
			value, err = cmd.Result()
			r.isQueued = value == "QUEUED"
			hasResult = !r.isQueued
		}
		if err == redis.Nil {
			r.finish(nil, nil)
		} else if err != nil && isTemporary(err) {
			failure = err
		} else if hasResult {
			r.finish(value, err)
		}
	}
	return failure
}

// fill adds extensions and releases first, so that a burst of callers can't delay a holder.
func (l *Locks) fill(pipe redis.Pipeliner) map[*request]*redis.Cmd {
	l.mu.Lock()
	defer l.mu.Unlock()
	sent := map[*request]*redis.Cmd{}
	for _, isHolder := range []bool{true, false} {
		for _, r := range l.requests {
			if r.isQueued || r.waitEnd.IsZero() != isHolder || r.isOver() {
				continue
			} else if len(sent) == roundSize {
				l.start() // The next round follows without a pause.
				return sent
			}
			args := r.args
			if left := time.Until(r.waitEnd); left > 0 {
				args = slices.Concat(args, []any{"WAIT", left.Milliseconds() + 1, "ASYNC", r.id})
			}
			r.sentAt = time.Now()
			r.sendCount++
			sent[r] = pipe.Do(r.ctx, args...)
		}
	}
	return sent
}

func (l *Locks) connect() error {
	// The dialer asks Sentinel for the master. If its context expires while it waits for a frozen
	// Sentinel, it never tries another one, so this limit is longer than DialTimeout.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	o := l.options
	socket, err := o.Dialer(ctx, o.Network, o.Addr)
	if err != nil {
		return err
	}
	l.client = redis.NewClient(&redis.Options{
		Dialer:   func(context.Context, string, string) (net.Conn, error) { return socket, nil },
		Protocol: 2, MaxRetries: -1, ReadTimeout: replyTimeout, OnConnect: o.OnConnect,
		Addr: o.Addr, DB: o.DB, ClientName: o.ClientName,
		Username: o.Username, Password: o.Password, CredentialsProvider: o.CredentialsProvider,
		CredentialsProviderContext: o.CredentialsProviderContext,
	})
	l.conn = l.client.Conn()
	return l.conn.Hello(context.Background(), 2, "", "", "").Err()
}

func (l *Locks) disconnect() {
	if l.conn != nil {
		_, _ = l.conn.Close(), l.client.Close()
		l.conn = nil
	}
}

func sleep(d time.Duration, interrupt <-chan struct{}) {
	select {
	case <-interrupt:
	case <-time.After(d):
	}
}

func (r *request) isOver() bool { return r.ctx.Err() != nil }

func (r *request) finish(value any, err error) {
	if !r.isOver() {
		r.value, _ = value.(int64)
		r.err = err
		r.cancel()
	}
}

var temporaryReply = regexp.MustCompile(
	`^(CLUSTERDOWN|UNCERTAIN|TRYAGAIN|LATE|LOADING|ERR max number of clients)\b`)

// isTemporary returns whether another attempt, perhaps through another node, can succeed.
func isTemporary(err error) bool {
	var reply redis.Error
	if errors.As(err, &reply) {
		return temporaryReply.MatchString(reply.Error())
	}
	var netErr *net.OpError
	isTLSAlert := errors.As(err, &netErr) && netErr.Op == "remote error"
	return !isTLSAlert && !errors.Is(err, redis.ErrClosed) &&
		!errors.As(err, new(*tls.CertificateVerificationError)) &&
		!errors.As(err, new(tls.RecordHeaderError))
}
