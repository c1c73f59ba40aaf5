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
	failsFast   bool
	// Empty unless each address has its own database.
	databases []any
}

func openRedsync(servers []endpoint) (session, error) {
	var pools []redis.Pool
	var clients []driver.UniversalClient
	var databases []any
	for _, server := range servers {
		client, err := connect(server)
		if err != nil {
			return nil, err
		}
		pools = append(pools, goredis.NewPool(client))
		clients = append(clients, client)
		if server.DB != 0 {
			databases = append(databases, server.DB)
		}
	}
	return redsyncSession{Redsync: redsync.New(pools...), clients: clients, databases: databases}, nil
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

func openRedsyncFailingFast(servers []endpoint) (session, error) {
	opened, err := openRedsync(servers)
	if err != nil {
		return nil, err
	}
	changed := opened.(redsyncSession)
	changed.failsFast = true
	return changed, nil
}

func (s redsyncSession) acquire(name string, ttl, wait time.Duration) (lock, error) {
	options := []redsync.Option{redsync.WithExpiry(ttl), redsync.WithFailFast(s.failsFast)}
	if !s.hasDefaults {
		options = append(options, redsync.WithTries(1+int(wait/poll)), redsync.WithRetryDelay(poll))
	}
	mutex := s.NewMutex(name, options...)
	if taken, err := isHeld(true, mutex.Lock()); !taken {
		return nil, err
	}
	return redsyncLock{s, mutex}, nil
}

func (s redsyncSession) settle() {
	for _, client := range s.clients {
		for pool := client.PoolStats(); pool.IdleConns < pool.TotalConns; pool = client.PoolStats() {
			time.Sleep(time.Millisecond)
		}
	}
}

func (s redsyncSession) close() error {
	var failures error
	for _, client := range s.clients {
		failures = errors.Join(failures, client.Close())
	}
	return failures
}

type redsyncLock struct {
	session redsyncSession
	mutex   *redsync.Mutex
}

// A mutex has a fixed expiry, so another one with the same value extends the lock.
func (l redsyncLock) extend(ttl time.Duration) (bool, error) {
	value := redsync.WithValue(l.mutex.Value())
	failFast := redsync.WithFailFast(l.session.failsFast)
	return isHeld(l.session.NewMutex(l.mutex.Name(), redsync.WithExpiry(ttl), value, failFast).Extend())
}

func (l redsyncLock) release() (bool, error) {
	return isHeld(l.mutex.Unlock())
}

func (l redsyncLock) token() (any, error) {
	command := []any{"KGET", l.mutex.Name(), "OWNER", l.mutex.Value()}
	if len(l.session.databases) > 0 {
		command = append(append(command, "DATABASES"), l.session.databases...)
	}
	reply, err := l.session.clients[0].Do(context.Background(), command...).Result()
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
