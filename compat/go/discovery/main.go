// A go-redis worker for compat/discovery/workers.ts, which describes its interface. It first gets
// the kind of Sentinel client: "plain" or "failover-cluster".
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	go work(connect())
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func connect() redis.Cmdable {
	kind, mode := os.Args[1], os.Args[2]
	options := &redis.UniversalOptions{
		Addrs:       strings.Split(os.Args[3], ","),
		MasterName:  os.Args[4],
		Username:    "worker",
		Password:    "secret",
		ReadTimeout: time.Second,
	}
	if len(os.Args) > 5 {
		timeout, err := time.ParseDuration(os.Args[5] + "ms")
		if err != nil {
			panic(err)
		}
		options.ReadTimeout = timeout
	}
	if mode == "balancer" {
		return redis.NewClient(options.Simple())
	}
	if kind == "failover-cluster" {
		return redis.NewFailoverClusterClient(options.Failover())
	}
	return redis.NewFailoverClient(options.Failover())
}

func work(client redis.Cmdable) {
	ctx := context.Background()
	for count := 0; ; count++ {
		startMs := time.Now().UnixMilli()
		key := fmt.Sprintf("%d-%d", os.Getpid(), count)
		isGranted, err := client.SetNX(ctx, key, "me", time.Minute).Result()
		if isGranted {
			err = client.Del(ctx, key).Err()
		}
		if isGranted && err == nil {
			fmt.Println("ok", startMs, key)
		} else {
			fmt.Println("failed", err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
