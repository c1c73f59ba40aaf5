package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"time"

	"github.com/redis/go-redis/v9"
)

// The lock recipe from the Redis documentation.
var (
	extendScript = redis.NewScript(`
if redis.call('GET', KEYS[1]) == ARGV[1] then
  return redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
return 0`)

	releaseScript = redis.NewScript(`
if redis.call('GET', KEYS[1]) == ARGV[1] then
  return redis.call('DEL', KEYS[1])
end
return 0`)
)

// connect opens a client, which the other libraries use as well.
func connect(server endpoint) (redis.UniversalClient, error) {
	client := redis.NewUniversalClient(&redis.UniversalOptions{
		Addrs:         []string{server.address()},
		DB:            server.DB,
		ReadTimeout:   time.Duration(server.TimeoutMs) * time.Millisecond,
		IsClusterMode: isCluster,
	})
	return client, client.Ping(context.Background()).Err()
}

type recipeSession struct{ client redis.UniversalClient }

func openRecipe(servers []endpoint) (session, error) {
	client, err := connect(servers[0])
	return recipeSession{client}, err
}

func (s recipeSession) acquire(name string, ttl, wait time.Duration) (lock, error) {
	owner := newOwner()
	for deadline := time.Now().Add(wait); ; time.Sleep(poll) {
		taken, err := s.client.SetNX(context.Background(), name, owner, ttl).Result()
		if err != nil {
			return nil, err
		}
		if taken {
			return recipeLock{s.client, name, owner}, nil
		}
		if !time.Now().Before(deadline) {
			return nil, nil
		}
	}
}

func (s recipeSession) close() error { return s.client.Close() }

func newOwner() string {
	bytes := make([]byte, 16)
	rand.Read(bytes)
	return hex.EncodeToString(bytes)
}

type recipeLock struct {
	client      redis.UniversalClient
	name, owner string
}

func (l recipeLock) extend(ttl time.Duration) (bool, error) {
	return l.run(extendScript, l.owner, ttl.Milliseconds())
}

func (l recipeLock) release() (bool, error) {
	return l.run(releaseScript, l.owner)
}

func (l recipeLock) run(script *redis.Script, args ...any) (bool, error) {
	return script.Run(context.Background(), l.client, []string{l.name}, args...).Bool()
}
