// Package fencepost takes locks on a Fencepost server, through the application's go-redis client.
//
// A lock waits in the server's queue, has a fencing token, and is extended until its job has
// returned. The job's context reports a loss:
//
//	locks := fencepost.New(client)
//	defer locks.Close()
//	err := locks.Do(ctx, "report", fencepost.Options{Wait: time.Minute},
//		func(ctx context.Context, lease *fencepost.Lease) error {
//			return save(ctx, lease.Token())
//		})
//
// The source cites rules by their numbers in the manual's "The contract of a lock client", which
// has their reasons.
package fencepost

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/redis/go-redis/v9"
)

// Version is the release of Fencepost that this package belongs to.
const Version = "0.12.0"

// Locks takes locks through one client. Create one for your program, and share it among all
// goroutines.
type Locks struct {
	// OnEvent receives each stage of each call, with the values of the caller's context. It may run
	// in several goroutines at once. Set it before the first call.
	OnEvent func(ctx context.Context, event Event)

	sender   *sender
	listener *listener
	open     context.Context // Close cancels it.
	close    context.CancelFunc

	idle      *sync.Cond // Its mutex guards busyCount.
	busyCount int        // the calls that wait or release
}

// A Job runs under a lock. Its context ends when the caller's does, and when the lease is lost.
// Check ctx.Err() or [Lease.Err] before each write that can't carry the token.
type Job func(ctx context.Context, lease *Lease) error

// New returns a Locks that sends every command through the client, so the client's login, pool and
// hooks apply. The client may use one address, Sentinel or cluster mode.
func New(client redis.UniversalClient) *Locks {
	l := &Locks{sender: newSender(client), idle: sync.NewCond(new(sync.Mutex))}
	l.open, l.close = context.WithCancel(context.Background())
	l.listener = newListener(l.open, client)
	return l
}

// Do takes the lock, runs the job, and releases the lock, also if the job panics. The lease is
// extended until the job has returned, even after ctx has ended.
//
// If the job can't begin, the error is [ErrTaken], [ErrOutage], [ErrRefused], [ErrClosed] or that of
// ctx. Otherwise, Do returns the job's error, together with [ErrLost] if the lease was lost.
func (l *Locks) Do(ctx context.Context, name string, options Options, job Job) error {
	return l.do(ctx, terms{Options: options, names: []string{name}}, job)
}

// DoAll is like [Locks.Do], but takes all the locks or none. With several partitions, the names
// need the same {hash tag}.
func (l *Locks) DoAll(ctx context.Context, names []string, options Options, job Job) error {
	return l.do(ctx, terms{Options: options, names: names}, job)
}

// Acquire takes the lock, and extends it until any goroutine calls [Lease.Release]. As with
// net.Dialer, ctx limits only the wait. The errors are those of a [Locks.Do] whose job can't begin.
func (l *Locks) Acquire(ctx context.Context, name string, options Options) (*Lease, error) {
	return l.AcquireAll(ctx, []string{name}, options)
}

// AcquireAll is like [Locks.Acquire], but takes all the locks or none.
func (l *Locks) AcquireAll(ctx context.Context, names []string, options Options) (*Lease, error) {
	return l.acquire(ctx, context.WithoutCancel(ctx), terms{Options: options, names: names})
}

// Close ends all waits with [ErrClosed], and waits up to ten seconds for pending releases. Running
// jobs keep their locks, and the client stays open. The error is always nil.
func (l *Locks) Close() error {
	l.close()
	l.idle.L.Lock()
	defer l.idle.L.Unlock()
	for l.busyCount > 0 {
		l.idle.Wait()
	}
	return nil
}

func (l *Locks) do(ctx context.Context, t terms, job Job) (err error) {
	lease, err := l.acquire(ctx, ctx, t)
	if err != nil {
		return err
	}
	defer func() {
		switch loss := lease.Release(ctx); {
		case loss == nil || errors.Is(err, loss):
		case errors.Is(err, context.Canceled):
			// A caller that takes context.Canceled for a normal shutdown would overlook the loss.
			err = fmt.Errorf("%w (the job has returned: %v)", loss, err)
		default:
			err = errors.Join(loss, err)
		}
	}()
	if err := lease.Err(); err != nil {
		return err
	}
	return job(lease.Context(), lease)
}

// acquire waits under ctx, and returns a lease whose context derives from parent.
func (l *Locks) acquire(ctx, parent context.Context, t terms) (*Lease, error) {
	if err := t.complete(); err != nil {
		return nil, err
	}
	if t.Reentrant && ctx.Err() == nil {
		if lease := join(parent, t, l.findOwnCalls(ctx, t.names)); lease != nil {
			return lease, nil
		}
	}
	c := newCall(ctx, l, t)
	c.report(StageWait, nil)
	// A call with the holder's context may come from another goroutine, so it has to wait.
	if err := c.acquire(ctx); err != nil {
		hasTimedOut := errors.Is(err, ErrTaken) || errors.Is(err, context.DeadlineExceeded)
		if hasTimedOut && l.findOwnCalls(ctx, t.names) != nil {
			err = fmt.Errorf("%w: %w", err, ErrHeldByCaller)
		}
		err = fmt.Errorf("can't acquire %s: %w", t.subject(), err)
		c.report(StageFail, err)
		return nil, err
	}
	lease := c.begin(parent)
	hasPanicked := true
	defer func() {
		if hasPanicked { // net/http recovers from a hook's panic, and the lock would stay for ever.
			lease.leave()
		}
	}()
	c.report(StageAcquire, nil)
	hasPanicked = false
	return lease, nil
}

// untilClosed returns a context that also ends with Close.
func (l *Locks) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(l.open, cancel)
	return ctx, func() { stop(); cancel() }
}

// interruption returns the reason why a call must end without a result, or nil.
func (l *Locks) interruption(ctx context.Context) error {
	if ctx.Err() == nil && l.open.Err() != nil {
		return ErrClosed
	}
	return ctx.Err()
}

func (l *Locks) countBusy(step int) {
	l.idle.L.Lock()
	defer l.idle.L.Unlock()
	if l.busyCount += step; l.busyCount == 0 {
		l.idle.Broadcast()
	}
}
