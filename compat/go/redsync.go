package main

import (
	"context"
	"errors"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	driver "github.com/redis/go-redis/v9"
)

type redsyncSession struct {
	*redsync.Redsync
	clients []driver.UniversalClient
	// Set if it retries as the library does by default, whatever time the caller wants to wait.
	hasDefaults bool
}

func openRedsync(servers []endpoint) (session, error) {
	var pools []redis.Pool
	var clients []driver.UniversalClient
	for _, server := range servers {
		client, err := connect(server)
		if err != nil {
			return nil, err
		}
		pools = append(pools, goredis.NewPool(client))
		clients = append(clients, client)
	}
	return redsyncSession{redsync.New(pools...), clients, false}, nil
}

func openRedsyncWithDefaults(servers []endpoint) (session, error) {
	opened, err := openRedsync(servers)
	if err != nil {
		return nil, err
	}
	changed := opened.(redsyncSession)
	changed.hasDefaults = true
	return changed, nil
}

func (s redsyncSession) acquire(name string, ttl, wait time.Duration) (lock, error) {
	options := []redsync.Option{redsync.WithExpiry(ttl)}
	if !s.hasDefaults {
		options = append(options, redsync.WithTries(1+int(wait/poll)), redsync.WithRetryDelay(poll))
	}
	mutex := s.NewMutex(name, options...)
	if taken, err := isHeld(true, mutex.Lock()); !taken {
		return nil, err
	}
	return redsyncLock{s.Redsync, mutex, s.clients[0]}, nil
}

func (s redsyncSession) close() error {
	var failures error
	for _, client := range s.clients {
		failures = errors.Join(failures, client.Close())
	}
	return failures
}

type redsyncLock struct {
	redsync *redsync.Redsync
	mutex   *redsync.Mutex
	client  driver.UniversalClient
}

// A mutex has a fixed expiry, so another one with the same value extends the lock.
func (l redsyncLock) extend(ttl time.Duration) (bool, error) {
	value := redsync.WithValue(l.mutex.Value())
	return isHeld(l.redsync.NewMutex(l.mutex.Name(), redsync.WithExpiry(ttl), value).Extend())
}

func (l redsyncLock) release() (bool, error) {
	return isHeld(l.mutex.Unlock())
}

func (l redsyncLock) token() (any, error) {
	ctx := context.Background()
	reply, err := l.client.Do(ctx, "KGET", l.mutex.Name(), "OWNER", l.mutex.Value()).Result()
	if errors.Is(err, driver.Nil) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return reply.(map[any]any)["token"], nil
}

// isHeld returns false without an error if the servers reported that the lock isn't held by the
// caller.
func isHeld(succeeded bool, err error) (bool, error) {
	var taken *redsync.ErrTaken
	if errors.As(err, &taken) || errors.Is(err, redsync.ErrLockAlreadyExpired) {
		return false, nil
	}
	return succeeded && err == nil, err
}
