package fencepost

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	laneCopiesMax  = 100
	batchCopiesMax = laneCopiesMax / 4 // One silent connection mustn't fill its lane.
)

// A lane limits the commands of one kind. It sends those that are ready together as one pipeline,
// so that the pool's size doesn't limit how many of them share a sync of the server.
type lane struct {
	connections gate // for each batch, and each copy that goes alone
	batched     gate // for each copy in a batch

	mutex sync.Mutex
	open  *batch // takes further copies until it has a connection
}

// A gate holds one element for each occupant, so its capacity limits them.
type gate chan struct{}

type batch struct {
	members []member
	done    chan struct{}
}

type member struct {
	ctx     context.Context
	command redis.Cmder
}

func newLane(width int) *lane {
	return &lane{connections: make(gate, width), batched: make(gate, laneCopiesMax)}
}

// stay returns the function with which an occupant leaves. A silent one leaves by itself, because
// the client may wait for a frozen node for ever.
func (g gate) stay() (leave func()) {
	timer := time.AfterFunc(outageTime, func() { <-g })
	return func() {
		if timer.Stop() {
			<-g
		}
	}
}

// process is like client.Process, but lets the command join a batch after the client's hooks.
// client.Pipeline would skip each ProcessHook, which may add a key prefix or need the caller's
// context. So a clone, which shares the client's pools and hooks, gets one more hook.
func (l *lane) process(ctx context.Context, client *redis.Client, command redis.Cmder) error {
	clone := client.WithTimeout(client.Options().ReadTimeout)
	clone.AddHook(&lastHook{lane: l})
	return clone.Process(ctx, command)
}

// join returns the command's error. The first member of a batch sends it.
func (l *lane) join(ctx context.Context, command redis.Cmder, hook *lastHook) error {
	l.mutex.Lock()
	isFirst := l.open == nil || len(l.open.members) == batchCopiesMax
	if isFirst {
		l.open = &batch{done: make(chan struct{})}
	}
	b := l.open
	b.members = append(b.members, member{ctx, command})
	l.mutex.Unlock()
	if isFirst {
		l.send(b, hook)
	}
	<-b.done
	return command.Err()
}

func (l *lane) send(b *batch, hook *lastHook) {
	defer close(b.done)
	l.connections <- struct{}{}
	defer l.connections.stay()()
	runtime.Gosched() // The callers that the last replies have woken can still join.
	l.mutex.Lock()
	if l.open == b {
		l.open = nil
	}
	l.mutex.Unlock()
	members := slices.DeleteFunc(b.members, func(m member) bool {
		m.command.SetErr(m.ctx.Err())
		return m.command.Err() != nil
	})
	if len(members) == 1 { // A client with few callers needn't open its pool for pipelines.
		members[0].command.SetErr(hook.process(members[0].ctx, members[0].command))
	} else if len(members) > 1 {
		var commands []redis.Cmder
		for _, m := range members {
			commands = append(commands, m.command)
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(members[0].ctx), outageTime)
		defer cancel()
		_ = hook.pipeline(ctx, commands) // Each command has its own error.
	}
}

// A lastHook diverts a command into a batch. It keeps the first functions that it is to wrap, which
// send without any hook. The later ones are for transactions, and for a new connection's login.
type lastHook struct {
	lane     *lane
	process  redis.ProcessHook
	pipeline redis.ProcessPipelineHook
}

func (h *lastHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h *lastHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	if h.process != nil {
		return next
	}
	h.process = next
	return func(ctx context.Context, command redis.Cmder) error { return h.lane.join(ctx, command, h) }
}

func (h *lastHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	if h.pipeline == nil {
		h.pipeline = next
	}
	return next
}
