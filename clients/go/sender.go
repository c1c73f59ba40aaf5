package fencepost

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	outageTime = 5 * time.Second // A node without a leader replies within four seconds.
	copyPause  = 500 * time.Millisecond
	retryPause = 100 * time.Millisecond
	copiesMax  = 4
)

// A sender sends copies of commands through the application's client (rule 10).
type sender struct {
	client  redis.UniversalClient
	heardAt atomic.Pointer[time.Time] // the last reply to any command
	// go-redis logs in to Sentinels one at a time, and the server delays each refusal. So a copy can
	// time out behind other commands' logins, whose refusal is then the real cause.
	refusedLogin atomic.Pointer[refusal]
	// Acquisitions and releases each get less than half of the pool, so extensions don't queue
	// behind them. Lookups count as acquisitions.
	acquisitions, releases, extensions *lane
}

type answer struct {
	reply  any // nil for the server's nil
	err    error
	sentAt time.Time
}

type refusal struct {
	err error
	at  time.Time
}

func newSender(client redis.UniversalClient) *sender {
	width := min(laneCopiesMax, max(1, (poolSize(client)-1)/2))
	s := &sender{client: client, acquisitions: newLane(width), releases: newLane(width)}
	s.extensions = newLane(math.MaxInt32)
	s.heardAt.Store(new(time.Time))
	return s
}

// poolSize returns how many connections the client opens to one node at most.
func poolSize(client redis.UniversalClient) int {
	size, activeMax := 10, 0 // go-redis' default for one core
	switch client := client.(type) {
	case interface{ Options() *redis.Options }:
		size, activeMax = client.Options().PoolSize, client.Options().MaxActiveConns
	case interface{ Options() *redis.ClusterOptions }:
		size, activeMax = client.Options().PoolSize, client.Options().MaxActiveConns
	}
	if activeMax > 0 {
		return min(size, activeMax)
	}
	return size
}

// ask returns the first reply to any copy of the command. Its error is ErrOutage at the given time,
// ErrRefused, or that of ctx. It never waits for go-redis, which by default ignores a context while
// it reads from a frozen node.
func (s *sender) ask(ctx context.Context, via *lane, until time.Time, words ...any) answer {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer)
	var inFlight []time.Time
	var dueAt time.Time // of the next copy; zero before the first
	var wasSentAlone bool
	var failure error
	var closedAt time.Time // of the last redis.ErrClosed
	beganAt := now()
	for wakeAt := beganAt; ctx.Err() == nil; {
		t := now()
		if via != s.extensions { // Nothing postpones the end of trust.
			if late := t.Sub(wakeAt); late > time.Second {
				until = until.Add(late) // A pause of this process is no outage.
			}
			if !wasSentAlone { // Neither is a wait behind other commands while some get replies.
				until = later(until, s.heardAt.Load().Add(outageTime))
			}
		}
		if !t.Before(until) {
			if login := s.refusedLogin.Load(); login != nil && login.at.After(beganAt) {
				return answer{err: refused(login.err)}
			}
			return answer{err: outage(failure)}
		}
		inFlight = slices.DeleteFunc(inFlight, func(at time.Time) bool { return t.Sub(at) > outageTime })
		var entrance gate
		pause := until.Sub(t)
		switch {
		case t.Before(dueAt):
			pause = min(pause, dueAt.Sub(t))
		case len(inFlight) >= copiesMax:
			pause = min(pause, copyPause)
		case dueAt.IsZero() && s.mayBatch(via):
			entrance = via.batched
		default:
			entrance = via.connections
		}
		wakeAt = t.Add(pause)
		select {
		case entrance <- struct{}{}:
			if !dueAt.IsZero() {
				s.reloadSlots(ctx)
			}
			sentAt := now()
			inFlight, dueAt = append(inFlight, sentAt), sentAt.Add(copyPause)
			wasSentAlone = entrance == via.connections
			go s.sendCopy(ctx, via, entrance, sentAt, words, answers)
		case a := <-answers:
			if a.err == nil {
				return a
			}
			// In a failover, go-redis closes its clients of Sentinels and nodes under their commands.
			// So only a copy that was sent after such an error shows that the application's is closed.
			isClosed := errors.Is(a.err, redis.ErrClosed)
			isStillClosed := isClosed && errors.Is(failure, redis.ErrClosed) && a.sentAt.After(closedAt)
			if isStillClosed || !isTemporary(a.err) {
				return answer{err: refused(a.err)}
			}
			if isClosed {
				closedAt = now()
			}
			inFlight = slices.DeleteFunc(inFlight, a.sentAt.Equal)
			failure, dueAt = a.err, now().Add(retryPause)
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
	return answer{err: ctx.Err()}
}

// mayBatch returns whether a first copy may share a pipeline. Replies come in order, so a command
// for a partition without a leader holds up its whole batch. That's why extensions and repetitions
// go alone. A cluster's pipeline would also wait for its slowest node.
func (s *sender) mayBatch(via *lane) bool {
	_, hasOneNode := s.client.(*redis.Client)
	return hasOneNode && via != s.extensions
}

// reloadSlots makes a cluster client look for a new leader, which it would do only once a minute.
func (s *sender) reloadSlots(ctx context.Context) {
	if cluster, ok := s.client.(interface{ ReloadState(context.Context) }); ok {
		cluster.ReloadState(ctx)
	}
}

func (s *sender) sendCopy(
	ctx context.Context, via *lane, entrance gate, sentAt time.Time, words []any, answers chan<- answer,
) {
	leave := entrance.stay()
	// A hook may rewrite the arguments in place.
	command := redis.NewCmd(ctx, slices.Clone(words)...)
	if words[0] == "KMLOCK" || words[0] == "KMUNLOCK" {
		command.SetFirstKeyPos(2)
	}
	a := answer{sentAt: sentAt}
	if entrance == via.batched {
		a.err = via.process(ctx, s.client.(*redis.Client), command)
	} else {
		a.err = s.client.Process(ctx, command)
	}
	if a.err == nil || isNilReply(a.err) {
		a.reply, a.err = command.Val(), nil
		s.heardAt.Store(new(now()))
	} else if redis.IsAuthError(a.err) {
		s.refusedLogin.Store(&refusal{a.err, now()})
	}
	leave()
	select {
	case answers <- a:
	case <-ctx.Done():
	}
}
