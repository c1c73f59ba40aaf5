package fencepost

import (
	"context"
	"fmt"
	"slices"
)

// A Lease is one hold of a lock, which is extended until it is released. Any goroutine may use it.
type Lease struct {
	call   *call
	names  []string
	ctx    context.Context
	cancel context.CancelCauseFunc
	outer  *Lease // the lease that the caller's context carries, or nil
}

// Token returns the fencing token of the first lock. Send it with each write, so that your database
// can reject a former holder.
func (l *Lease) Token() int64 {
	return l.Tokens()[0]
}

// Tokens returns the fencing token of each lock, in the order of the names.
func (l *Lease) Tokens() []int64 {
	tokens := make([]int64, len(l.names))
	for i, name := range l.names {
		tokens[i] = l.call.tokens[slices.Index(l.call.names, name)]
	}
	return tokens
}

// Owner returns the value that identifies this lease on the server.
func (l *Lease) Owner() string {
	return l.call.owner
}

// Context returns a context that ends when the lease is lost or released. After a loss,
// context.Cause returns an [ErrLost]. The context carries the lease, for [Options.Reentrant].
func (l *Lease) Context() context.Context {
	return l.ctx
}

// Err returns nil while the lease is trusted, and an [ErrLost] once it is lost or released. It reads
// the clock, so it is right even directly after a pause of the process. The lease's context does
// that too, but a context with its own cancel function that you derive from it doesn't.
func (l *Lease) Err() error {
	c := l.call
	c.mutex.Lock()
	defer c.unlock()
	if loss := c.checkLocked(); loss != nil || slices.Contains(c.leases, l) {
		return loss
	}
	return fmt.Errorf("%w for %s: it was already released", ErrLost, c.subject())
}

// Release releases the lock, and returns an [ErrLost] if the lease was lost before. It may be
// repeated.
//
// Release waits up to ten seconds for the server, but only a quarter of a second once ctx has ended.
// The release then continues in the background, and [Locks.Close] waits for it. If no node replies,
// the job's result stands, and the lock expires.
func (l *Lease) Release(ctx context.Context) error {
	c := l.call
	if !l.leave() {
		return c.check()
	}
	sleep(ctx, releaseTime, c.released)
	if ctx.Err() != nil {
		sleep(c.values, briefTime, c.released)
	}
	loss := c.check()
	c.reportLoss(loss)
	c.report(StageRelease, nil)
	return loss
}

// leave returns whether this was the last lease of its call, so that the release has begun.
func (l *Lease) leave() bool {
	c := l.call
	l.cancel(c.check())
	c.mutex.Lock()
	defer c.unlock()
	isHeld, at := c.checkLocked() == nil, slices.Index(c.leases, l)
	if at < 0 {
		return false
	}
	if c.leases = slices.Delete(c.leases, at, at+1); len(c.leases) > 0 {
		return false
	}
	c.stopExtending()
	c.startRelease(isHeld)
	return true
}

func newLease(parent context.Context, c *call, names []string) *Lease {
	l := &Lease{call: c, names: names, outer: findLease(parent)}
	ctx, cancel := context.WithCancelCause(context.WithValue(parent, leaseKey{}, l))
	l.ctx, l.cancel = leaseContext{Context: ctx, parent: parent, call: c}, cancel
	return l
}

// A leaseContext checks its lease whenever it is asked. So does its parent, if that is one too.
type leaseContext struct {
	context.Context
	parent context.Context
	call   *call
}

func (c leaseContext) Done() <-chan struct{} {
	_ = c.Err()
	return c.Context.Done()
}

func (c leaseContext) Err() error {
	_, _ = c.call.check(), c.parent.Err()
	return c.Context.Err()
}

type leaseKey struct{}

func findLease(ctx context.Context) *Lease {
	lease, _ := ctx.Value(leaseKey{}).(*Lease)
	return lease
}

// findOwnCalls returns the calls of the context's trusted leases that hold one of these locks.
func (l *Locks) findOwnCalls(ctx context.Context, names []string) (calls []*call) {
	for lease := findLease(ctx); lease != nil; lease = lease.outer {
		c := lease.call
		isOwn := c.locks == l && slices.ContainsFunc(names, c.hasName) && lease.Err() == nil
		if isOwn && !slices.Contains(calls, c) {
			calls = append(calls, c)
		}
	}
	return calls
}

// join returns a share in a call that covers the terms, or nil.
func join(parent context.Context, t terms, own []*call) *Lease {
	for _, c := range own {
		coversMode := c.isExclusive() || c.Shared == t.Shared && c.Limit == t.Limit
		lacksName := slices.ContainsFunc(t.names, func(name string) bool { return !c.hasName(name) })
		if !coversMode || lacksName {
			continue
		}
		lease := newLease(parent, c, t.names) // This asks the parent, which takes the call's mutex.
		if c.admit(lease) {
			return lease
		}
		lease.cancel(nil)
	}
	return nil
}

func (c *call) admit(lease *Lease) bool {
	c.mutex.Lock()
	defer c.unlock()
	if c.checkLocked() != nil || len(c.leases) == 0 {
		return false
	}
	c.leases = append(c.leases, lease)
	return true
}

func (c *call) hasName(name string) bool {
	return slices.Contains(c.names, name)
}
