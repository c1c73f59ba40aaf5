package fencepost

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"
	"uuid"

	"github.com/redis/go-redis/v9"
)

const (
	lingerTime = 5 * time.Second // The subscription outlasts the last wait by this long.
	probePause = 2 * time.Second // Two silent pauses in a row end the subscription.
)

// A listener wakes a waiting call when its turn has come (rule 9). Calls poll whenever it has no
// subscription. go-redis gives a subscription a connection outside the pool.
type listener struct {
	open    context.Context
	client  redis.UniversalClient
	channel string

	mutex                   sync.Mutex
	waiters                 map[string]chan struct{} // by owner
	neededAt                time.Time
	isRunning, isSubscribed bool
}

func newListener(open context.Context, client redis.UniversalClient) *listener {
	channel := "__fencepost__:wake:" + uuid.NewV4().String()
	return &listener{open: open, client: client, channel: channel, waiters: map[string]chan struct{}{}}
}

// add returns the owner's signal, which keeps a message that arrives during a command.
func (l *listener) add(owner string) <-chan struct{} {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.waiters[owner] = make(chan struct{}, 1)
	return l.waiters[owner]
}

func (l *listener) remove(owner string) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	delete(l.waiters, owner)
}

func (l *listener) notifyWords() []any {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if !l.isSubscribed {
		return nil
	}
	return []any{"NOTIFY", l.channel}
}

// start subscribes in the background, unless that has already happened.
func (l *listener) start() {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.neededAt = now()
	if !l.isRunning {
		l.isRunning = true
		go l.run()
	}
}

func (l *listener) run() {
	for l.continuesRunning() {
		pause := copyPause
		if err := l.listen(); err != nil && !isTemporary(err) {
			pause = time.Minute // The user may lack +subscribe.
		}
		sleep(l.open, pause, nil)
	}
}

func (l *listener) continuesRunning() bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.isRunning = l.isNeededLocked()
	return l.isRunning
}

func (l *listener) isNeeded() bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.isNeededLocked()
}

func (l *listener) isNeededLocked() bool {
	return l.open.Err() == nil && (len(l.waiters) > 0 || now().Sub(l.neededAt) < lingerTime)
}

// listen uses one subscription until it fails, falls silent or is no longer needed.
func (l *listener) listen() error {
	subscription := l.client.Subscribe(l.open, l.channel)
	defer subscription.Close()
	defer context.AfterFunc(l.open, func() { _ = subscription.Close() })()
	defer l.setSubscribed(false)
	for heardAt := now(); l.isNeeded() && now().Sub(heardAt) < 2*probePause; {
		message, err := subscription.ReceiveTimeout(l.open, probePause)
		switch message := message.(type) {
		case *redis.Subscription:
			heardAt = now()
			l.setSubscribed(true)
		case *redis.Message:
			heardAt = now()
			l.wake(message.Payload)
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			// A repeated SUBSCRIBE reveals a frozen node, and needs no further permission.
			err = subscription.Subscribe(l.open, l.channel)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (l *listener) setSubscribed(isSubscribed bool) {
	l.mutex.Lock()
	hasChanged := l.isSubscribed != isSubscribed
	l.isSubscribed = isSubscribed
	l.mutex.Unlock()
	if hasChanged {
		l.wake("")
	}
}

// wake ends the sleep of one owner, or all sleeps if the owner is empty.
func (l *listener) wake(owner string) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	signal := func(waiter chan struct{}) {
		select {
		case waiter <- struct{}{}:
		default:
		}
	}
	if owner != "" {
		signal(l.waiters[owner])
		return
	}
	for _, waiter := range l.waiters {
		signal(waiter)
	}
}
