package fencepost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	releaseTime = 10 * time.Second
	// A caller that is cancelled, or has got no lock, waits this long for its release.
	briefTime = 250 * time.Millisecond
	// Fewer late tokens may be due to a failover, or to a pause of this process.
	lateTokensMax = 3
)

// A call is one owner's wait, lease and release.
type call struct {
	terms
	locks              *Locks
	owner              string
	values             context.Context // the caller's context, without its end
	beganAt, grantedAt time.Time
	tokens             []int64
	stopExtending      context.CancelFunc
	released           chan struct{}
	isLossReported     atomic.Bool

	mutex       sync.Mutex
	confirmedAt time.Time // when the last answered KLOCK or KEXTEND was sent
	leases      []*Lease  // The release begins when the last one leaves.
	loss        error
}

func newCall(ctx context.Context, locks *Locks, t terms) *call {
	return &call{
		terms: t, locks: locks, owner: t.newOwner(), values: context.WithoutCancel(ctx),
		beganAt: now(), released: make(chan struct{}),
	}
}

// acquire gets the tokens, or else starts the release.
func (c *call) acquire(ctx context.Context) error {
	c.locks.countBusy(+1)
	defer c.locks.countBusy(-1)
	if err := c.locks.interruption(ctx); err != nil {
		return err
	}
	waiting, stop := c.locks.untilClosed(ctx)
	defer stop()
	err := c.wait(waiting)
	if err = cmp.Or(c.locks.interruption(ctx), err); err != nil {
		c.startRelease(false)
		sleep(c.values, briefTime, c.released)
	}
	return err
}

// wait follows rules 2 to 4.
func (c *call) wait(ctx context.Context) error {
	sender, listener := c.locks.sender, c.locks.listener
	woken := listener.add(c.owner)
	defer listener.remove(c.owner)
	end, ticket := c.beganAt.Add(c.Wait), "0"
	var wasInOutage bool
	var lateTimes []time.Time // of the tokens in a row that came too late
	for {
		words, isLastTry := c.lockWords(), !now().Before(end)
		if !isLastTry {
			words = slices.Concat(words, []any{"QUEUE", ticket}, listener.notifyWords())
		}
		until := now()
		if c.Wait != Forever {
			until = later(until, end)
		}
		a := sender.ask(ctx, sender.acquisitions, until.Add(outageTime), words...)
		isInOutage := c.Wait == Forever && errors.Is(a.err, ErrOutage)
		if isInOutage && !wasInOutage {
			c.warn("the wait for a lock continues", a.err)
		}
		wasInOutage = isInOutage
		tokens, isGrant := readTokens(a.reply, len(c.names))
		again, nextTicket, isPlace := readPlace(a.reply)
		switch {
		case isInOutage:
		case a.err != nil:
			return a.err
		case a.reply == nil && isLastTry:
			return ErrTaken
		case isPlace:
			ticket, lateTimes = nextTicket, nil
			listener.start()
			sleep(ctx, min(again, end.Sub(now())), woken)
		case !isGrant:
			return unexpectedReply(a.reply)
		case now().Sub(a.sentAt) < c.TTL/3:
			c.tokens, c.confirmedAt, c.grantedAt = tokens, a.sentAt, now()
			return nil
		default:
			lateTimes = append(lateTimes, now())
			if len(lateTimes) >= lateTokensMax && now().Sub(lateTimes[0]) > outageTime {
				return fmt.Errorf("%w: each reply takes more than a third of the TTL; raise it", ErrOutage)
			}
		}
	}
}

// begin returns the call's first lease, and starts the extensions.
func (c *call) begin(parent context.Context) *Lease {
	ctx, stop := context.WithCancel(c.values)
	c.stopExtending = stop
	lease := newLease(parent, c, c.names)
	c.leases = append(c.leases, lease)
	go c.keep(ctx)
	return lease
}

// keep follows rule 5, until the job has returned or the lease is lost.
func (c *call) keep(ctx context.Context) {
	if c.MaxHold > 0 { // The limit may come during an extension.
		defer time.AfterFunc(c.MaxHold, func() { _ = c.check() }).Stop()
	}
	for confirmedAt := c.confirmedAt; c.check() == nil && ctx.Err() == nil; {
		if left := confirmedAt.Add(c.TTL / 3).Sub(now()); left > 0 {
			sleep(ctx, min(left, time.Second), nil) // A suspension stops timers.
			continue
		}
		sentAt, err := c.extend(ctx, c.trustEnd(confirmedAt))
		if c.confirm(sentAt, err) {
			confirmedAt = sentAt
			go c.report(StageExtend, nil) // A slow hook mustn't delay the next extension.
		}
	}
	c.reportLoss(c.check())
}

// extend returns when the earliest of the answered commands was sent.
func (c *call) extend(ctx context.Context, until time.Time) (sentAt time.Time, err error) {
	sender, answers := c.locks.sender, make(chan answer, len(c.names))
	for i, name := range c.names {
		go func() {
			a := sender.ask(ctx, sender.extensions, until, "KEXTEND", name, c.owner, toMs(c.TTL))
			if a.err == nil && a.reply == nil {
				a.err = errors.New("it has expired, or was released by force")
			} else if a.err == nil && a.reply != c.tokens[i] {
				a.err = errors.New("it has a new token, as after a restore from a backup")
			}
			answers <- a
		}()
	}
	for i := range c.names {
		a := <-answers
		if a.err != nil {
			return sentAt, a.err
		}
		if i == 0 || a.sentAt.Before(sentAt) {
			sentAt = a.sentAt
		}
	}
	return sentAt, nil
}

// confirm records the result of an extension, and returns whether the lease continues.
func (c *call) confirm(sentAt time.Time, err error) bool {
	c.mutex.Lock()
	defer c.unlock()
	if len(c.leases) == 0 {
		return false
	}
	if err != nil {
		c.loseLocked(err.Error())
	}
	if c.checkLocked() != nil { // A reply after the end of trust doesn't revive the lease.
		return false
	}
	c.confirmedAt = sentAt
	return true
}

// check returns the loss, if there is one (rule 6). It reads the clock, because after a pause of the
// process, the job may run before any timer.
func (c *call) check() error {
	c.mutex.Lock()
	defer c.unlock()
	return c.checkLocked()
}

func (c *call) checkLocked() error {
	switch t := now(); {
	case c.loss != nil || len(c.leases) == 0:
	case c.MaxHold > 0 && t.Sub(c.grantedAt) >= c.MaxHold:
		c.loseLocked(fmt.Sprintf("the job has reached its MaxHold of %v", c.MaxHold))
	case !t.Before(c.trustEnd(c.confirmedAt)):
		c.loseLocked("no extension was confirmed in time; the process was paused, or the node is silent")
	}
	return c.loss
}

func (c *call) trustEnd(confirmedAt time.Time) time.Time {
	return confirmedAt.Add(c.TTL - c.TTL/10)
}

// loseLocked doesn't release the lock, so that the job has the rest of the time to live to stop.
func (c *call) loseLocked(reason string) {
	if c.loss != nil {
		return
	}
	c.loss = fmt.Errorf("%w for %s: %s", ErrLost, c.subject(), reason)
	c.stopExtending()
}

// unlock releases the mutex, and then signals a loss. In the other order, it would deadlock,
// because cancelling a context asks its parent, which may check the same call.
func (c *call) unlock() {
	loss := c.loss
	var lost []*Lease
	if loss != nil {
		lost = slices.Clone(c.leases)
	}
	c.mutex.Unlock()
	for _, lease := range lost {
		lease.cancel(loss)
	}
}

// startRelease releases in the background. isHeld says that a job has ended under a trusted lease.
func (c *call) startRelease(isHeld bool) {
	c.locks.countBusy(+1)
	go func() {
		defer c.locks.countBusy(-1)
		defer close(c.released)
		if err := c.release(isHeld); err != nil && c.tokens != nil {
			c.warn("a release has failed, so the lock stays until it expires", err)
		}
	}()
}

// release follows rules 7 and 8.
func (c *call) release(isHeld bool) error {
	sender, until := c.locks.sender, now().Add(releaseTime)
	if isHeld {
		words := append(c.address("UNLOCK"), "FINAL", slices.Max(c.tokens))
		if c.MinHold > 0 {
			words = append(words, "KEEP", toMs(c.MinHold))
		}
		a := sender.ask(c.values, sender.releases, until, words...)
		if a.err != nil || a.reply == int64(len(c.names)) {
			return a.err
		}
		c.mutex.Lock()
		c.loseLocked("it was no longer held at its release")
		c.unlock()
	}
	return sender.ask(c.values, sender.releases, until, append(c.address("UNLOCK"), "FINAL", 0)...).err
}

func (c *call) warn(message string, err error) {
	slog.WarnContext(c.values, "fencepost: "+message, "names", c.names, "error", err)
}

func (c *call) lockWords() []any {
	words := append(c.address("LOCK"), toMs(c.TTL))
	switch {
	case c.Shared:
		return append(words, "SHARED")
	case c.Limit > 0:
		return append(words, "LIMIT", c.Limit)
	}
	return words
}

// address returns a command's words up to the owner.
func (c *call) address(verb string) []any {
	if len(c.names) == 1 {
		return []any{"K" + verb, c.names[0], c.owner}
	}
	words := []any{"KM" + verb, len(c.names)}
	for _, name := range c.names {
		words = append(words, name)
	}
	return append(words, c.owner)
}

func readTokens(reply any, count int) (tokens []int64, ok bool) {
	items, isList := reply.([]any)
	if !isList {
		items = []any{reply}
	}
	for _, item := range items {
		token, _ := item.(int64)
		tokens = append(tokens, token)
	}
	return tokens, len(tokens) == count && slices.Min(tokens) > 0
}

func readPlace(reply any) (again time.Duration, ticket string, ok bool) {
	items, _ := reply.([]any)
	if len(items) != 2 {
		return 0, "", false
	}
	ms, hasTime := items[0].(int64)
	ticket, hasTicket := items[1].(string)
	return time.Duration(ms) * time.Millisecond, ticket, hasTime && hasTicket
}
