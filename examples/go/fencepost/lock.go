// Package fencepost runs jobs under Fencepost locks. Copy this file into your project.
// It needs Go 1.24 or later, and go-redis 9.8 or later.
package fencepost

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// Use errors.Is to find these in the error of Do.
var (
	ErrTaken       = errors.New("another owner holds the lock")
	ErrUnavailable = errors.New("the lock server didn't reply in time")
	ErrLost        = errors.New("the lock was lost")
)

// Locks sends the commands of all its callers on one connection, which doesn't belong to your pool.
type Locks struct {
	requests chan *request
	pending  []*request // Only the loop uses pending and lastID.
	lastID   int64
	failure  atomic.Pointer[error]
}

// New copies the settings of a client from redis.NewClient or redis.NewFailoverClient. Create one
// Locks for your whole program, because its goroutine never ends.
func New(client *redis.Client) *Locks {
	l := &Locks{requests: make(chan *request, 1024)}
	l.failure.Store(new(error))
	go l.loop(client.Options())
	return l
}

// Do waits up to `wait` for the lock, and extends its lease until the job returns. A wait of 0
// tries once. A loss cancels the job's context with the cause ErrLost, which Do then returns too.
func (l *Locks) Do(ctx context.Context, name string, ttl, wait time.Duration,
	job func(ctx context.Context, token int64) error) (err error) {
	if name == "" || ttl < 100*time.Millisecond || wait < 0 {
		return errors.New("a lock needs a name, a ttl of at least 100ms, and a wait of 0 or more")
	}
	owner, waitEnd := rand.Text(), time.Now().Add(wait)
	deadline := waitEnd.Add(max(5*time.Second-wait, time.Second)) // in case no node replies
	defer func() {                                                // The release also cancels a wait, or a grant that is still in flight.
		end := time.Now().Add(min(ttl, 10*time.Second))
		r := l.send(context.Background(), end, time.Time{}, "KUNLOCK", name, owner)
		if err == nil && r.value == 0 && r.sendCount == 1 {
			err = cmp.Or(r.err, ErrLost)
		}
	}()
	var grant result
	for time.Since(grant.sentAt) > ttl/3 { // An old grant may have expired, so KLOCK is repeated.
		grant = l.send(ctx, deadline, waitEnd, "KLOCK", name, owner, ttl.Milliseconds())
		if grant.value == 0 {
			return fmt.Errorf("can't acquire %q: %w", name, cmp.Or(grant.err, ErrTaken))
		}
	}
	held := &lease{trust: ttl - ttl/10} // The rest allows for clock drift.
	held.Context, held.cancel = context.WithCancelCause(ctx)
	held.sentAt.Store(&grant.sentAt)
	running, stop := context.WithCancel(context.Background()) // A cancelled job keeps its lock.
	defer func() { held.cancel(nil); stop() }()
	go func() {
		for r := grant; r.value == grant.value && !held.isLost(); {
			sentAt := r.sentAt
			held.sentAt.Store(&sentAt)
			select {
			case <-running.Done():
			case <-time.After(ttl/3 - time.Since(sentAt)):
			}
			r = l.send(running, sentAt.Add(held.trust), time.Time{},
				"KEXTEND", name, owner, ttl.Milliseconds())
		}
		held.lose()
	}()
	if err = job(held, grant.value); held.isLost() {
		return errors.Join(ErrLost, err, *l.failure.Load())
	}
	return err
}

// A lease is the context of a job.
type lease struct {
	context.Context
	cancel  context.CancelCauseFunc
	trust   time.Duration // counts from the sending of the last confirmed command
	sentAt  atomic.Pointer[time.Time]
	hasLoss atomic.Bool
}

// Err reads the clock, because after a pause of the process, the job may run before any timer.
func (s *lease) Err() error {
	s.isLost()
	return s.Context.Err()
}

func (s *lease) isLost() bool {
	if time.Since(*s.sentAt.Load()) >= s.trust {
		s.lose()
	}
	return s.hasLoss.Load()
}

func (s *lease) lose() {
	s.hasLoss.Store(true)
	s.cancel(ErrLost)
}

type request struct {
	ctx     context.Context // ends with the result, or when the caller gives up
	cancel  context.CancelFunc
	args    []any
	waitEnd time.Time
	waitID  int64 // 0 unless this connection has queued it
	final   atomic.Pointer[result]
	result
}

type result struct {
	value, sendCount int64 // The value is 0 for nil.
	err              error
	sentAt           time.Time
}

// send has the loop repeat a command until it has a result. The loop skips it after send has
// returned, so a KLOCK never follows its KUNLOCK.
func (l *Locks) send(ctx context.Context, deadline, waitEnd time.Time, args ...any) result {
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	r := &request{ctx: limited, cancel: cancel, args: args, waitEnd: waitEnd}
	select {
	case l.requests <- r:
		<-limited.Done()
	case <-limited.Done():
	}
	failure := cmp.Or(ctx.Err(), errors.Join(ErrUnavailable, *l.failure.Load()))
	return *cmp.Or(r.final.Load(), &result{err: failure})
}

func (l *Locks) loop(options *redis.Options) {
	for ; ; time.Sleep(100 * time.Millisecond) {
		err := l.serve(options)
		l.failure.Store(&err)
		// Waits end with their connection, so the next one sends them again, with the same owners.
		for _, r := range l.pending {
			if r.waitID = 0; !isTemporary(err) {
				r.finish(nil, err)
			}
		}
	}
}

// serve uses one connection until it fails. A pool would silently reconnect, and lose the waits.
func (l *Locks) serve(o *redis.Options) error {
	l.collect()
	// The dialer asks Sentinel for the master, and needs time to leave a frozen Sentinel.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	socket, err := o.Dialer(ctx, o.Network, o.Addr)
	if err != nil {
		return err
	}
	client := redis.NewClient(&redis.Options{
		Dialer:   func(context.Context, string, string) (net.Conn, error) { return socket, nil },
		Protocol: 2, MaxRetries: -1, ReadTimeout: 5 * time.Second, OnConnect: o.OnConnect,
		DB: o.DB, ClientName: o.ClientName, Username: o.Username, Password: o.Password,
		CredentialsProvider:        o.CredentialsProvider,
		CredentialsProviderContext: o.CredentialsProviderContext,
	})
	defer client.Close()
	conn := client.Conn()
	for err = conn.Do(ctx, "HELLO").Err(); err == nil; err = l.round(conn.Pipeline()) {
		l.failure.Store(new(error))
		l.collect()
	}
	return err
}

// collect returns once there is a new request, or after 10 ms if there are waits to poll.
func (l *Locks) collect() {
	var poll <-chan time.Time
	if l.pending = slices.DeleteFunc(l.pending, (*request).isOver); len(l.pending) > 0 {
		poll = time.After(10 * time.Millisecond)
	}
	select {
	case r := <-l.requests:
		for l.pending = append(l.pending, r); len(l.requests) > 0; {
			l.pending = append(l.pending, <-l.requests)
		}
	case <-poll:
	}
}

// round sends one pipeline. It has at most 500 new waits, so that a burst can't delay a holder.
func (l *Locks) round(pipe redis.Pipeliner) error {
	ctx, sent, firstID := context.Background(), map[*request]*redis.Cmd{}, l.lastID
	for _, r := range l.pending {
		left := time.Until(r.waitEnd).Milliseconds()
		if r.waitID != 0 || r.isOver() || (left > 0 && l.lastID-firstID == 500) {
			continue
		}
		args := r.args
		if left > 0 {
			l.lastID++
			r.waitID, args = l.lastID, slices.Concat(args, []any{"WAIT", left, "ASYNC", l.lastID})
		}
		r.sentAt, r.sendCount, sent[r] = time.Now(), r.sendCount+1, pipe.Do(ctx, args...)
	}
	poll := pipe.Do(ctx, "KPOLL")
	pipe.Do(ctx, "HELLO") // KPOLL replies at once if a command follows. HELLO needs no permission.
	_, _ = pipe.Exec(ctx) // Each command has its own error.
	pairs, failure := poll.Slice()
	ended := map[any]any{}
	for _, pair := range pairs {
		ended[pair.([]any)[0]] = pair.([]any)[1]
	}
	for _, r := range l.pending {
		value, hasResult := ended[r.waitID]
		err, _ := value.(error)
		if cmd := sent[r]; cmd != nil && cmd.Val() != "QUEUED" {
			value, err, hasResult = cmd.Val(), cmd.Err(), true
		}
		if err != nil && isTemporary(err) {
			failure = err
		} else if hasResult {
			r.finish(value, err)
		}
	}
	return failure
}

func (r *request) isOver() bool { return r.ctx.Err() != nil }

func (r *request) finish(value any, err error) {
	final := r.result
	if final.value, _ = value.(int64); err != redis.Nil {
		final.err = err
	}
	r.final.CompareAndSwap(nil, &final)
	r.cancel()
}

var temporaryReply = regexp.MustCompile(`^(CLUSTERDOWN|UNCERTAIN|TRYAGAIN|LATE|ERR max number) `)

// isTemporary returns whether another attempt, perhaps through another node, can succeed.
func isTemporary(err error) bool {
	if reply := redis.Error(nil); errors.As(err, &reply) {
		// A wait gets the refusal of a recovery period only at its end.
		isRecovering := strings.Contains(reply.Error(), "the server has recovered")
		return temporaryReply.MatchString(reply.Error()) && !isRecovering
	}
	var netErr *net.OpError
	isTLSAlert := errors.As(err, &netErr) && netErr.Op == "remote error"
	return !isTLSAlert && !errors.As(err, new(*tls.CertificateVerificationError))
}
