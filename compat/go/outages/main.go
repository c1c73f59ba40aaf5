// The worker for Go libraries; compat/outages/worker.ts describes its interface.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

const ttl = 10 * time.Minute

// A locker takes a lock, and returns the function that releases it.
type locker func(name string, waits bool) (func() error, error)

func main() {
	// Within one rueidislock locker, a release would wake the waiter without the server.
	holder, waiter := open(), open()
	var release func() error
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		request := input.Text()
		switch call, name, _ := strings.Cut(request, " "); call {
		case "acquire":
			var err error
			release, err = holder(name, false)
			answer(request, err)
		case "release":
			answer(request, release())
		case "wait":
			go func() {
				release, err := waiter(name, true)
				if err == nil {
					err = release()
				}
				answer(request, err)
			}()
		}
	}
}

func answer(request string, err error) {
	if err == nil {
		fmt.Println("ok", request)
	} else {
		fmt.Println("failed", request, err)
	}
}

func open() locker {
	library, mode := os.Args[1], os.Args[2]
	options := &redis.UniversalOptions{DB: 3}
	for port := range strings.SplitSeq(os.Args[3], ",") {
		options.Addrs = append(options.Addrs, "127.0.0.1:"+port)
	}
	if len(os.Args) > 4 {
		options.Username, options.Password = os.Args[4], os.Args[5]
		options.SentinelUsername, options.SentinelPassword = os.Args[4], os.Args[5]
	}
	if mode != "defaults" {
		options.ReadTimeout = 5 * time.Second
	}
	if mode == "Sentinel" {
		options.MasterName = "mymaster"
	}
	switch library {
	case "redsync":
		return openRedsync(redis.NewUniversalClient(options))
	case "redislock":
		return openRedislock(redis.NewUniversalClient(options))
	}
	return openRueidislock(options)
}

func openRedsync(client redis.UniversalClient) locker {
	locks := redsync.New(goredis.NewPool(client))
	return func(name string, _ bool) (func() error, error) {
		mutex := locks.NewMutex(name, redsync.WithExpiry(ttl))
		return func() error { _, err := mutex.Unlock(); return err }, mutex.TryLock()
	}
}

func openRedislock(client redis.UniversalClient) locker {
	return func(name string, _ bool) (func() error, error) {
		lock, err := redislock.Obtain(context.Background(), client, name, ttl, nil)
		return func() error { return lock.Release(context.Background()) }, err
	}
}

// openRueidislock uses the options of docs/reference/libraries.md.
func openRueidislock(options *redis.UniversalOptions) locker {
	locks, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: rueidis.ClientOption{
			InitAddress:       options.Addrs,
			Username:          options.Username,
			Password:          options.Password,
			SelectDB:          options.DB,
			ForceSingleClient: true,
		},
		KeyValidity:    ttl,
		KeyMajority:    1,
		TryNextAfter:   5 * time.Second,
		NoLoopTracking: true,
	})
	if err != nil {
		panic(err)
	}
	return func(name string, waits bool) (func() error, error) {
		acquire := locks.TryWithContext
		if waits {
			acquire = locks.WithContext
		}
		_, release, err := acquire(context.Background(), name)
		return func() error { release(); return nil }, err
	}
}
