// This driver runs the package of clients/go for the suite. ../driver.ts describes the protocol.
package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/bsm/redislock"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"fencepost.example/fencepost"
)

type settings struct {
	Mode, Host, User, Password, CA, Name string
	Ports                                []int
	Protocol, PoolSize, DB               int
}

type request struct {
	Op, Name, Label, Value                                    string
	Names                                                     []string
	ID, TTLMs, WaitMs, MinHoldMs, MaxHoldMs, CleanUpMs, JobMs int64
	Ms                                                        int64
	Limit                                                     int
	Shared, Library                                           bool
}

type fields map[string]any

// A caller is one call of DoAll or Elect.
type caller struct {
	cancel context.CancelFunc
	steps  chan string
}

type driver struct {
	client redis.UniversalClient
	locks  *fencepost.Locks
}

func main() {
	logging.Disable()
	slog.SetLogLoggerLevel(slog.LevelError)
	var s settings
	must(json.Unmarshal([]byte(os.Args[1]), &s))
	client := connect(s)
	d := driver{client, fencepost.New(client)}
	request{}.report("ready", fields{})

	callers := map[int64]caller{}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var r request
		must(input.Decode(&r))
		switch c, isStep := callers[r.ID]; {
		case r.Op == "hold" || r.Op == "elect":
			ctx, cancel := context.WithCancel(context.Background())
			callers[r.ID] = caller{cancel, make(chan string, 64)}
			go d.hold(ctx, r, callers[r.ID].steps)
			runtime.Gosched() // Go would otherwise start the newest goroutine first.
		case isStep:
			if r.Op == "cancel" {
				c.cancel()
			}
			select {
			case c.steps <- r.Op:
			default: // The call has ended, so it reads no more steps.
			}
		default:
			go d.answer(context.Background(), r)
		}
	}
}

// connect has the settings of docs/use/go.md.
func connect(s settings) redis.UniversalClient {
	options := &redis.UniversalOptions{
		Username: s.User, Password: s.Password, SentinelUsername: s.User, SentinelPassword: s.Password,
		ClientName: s.Name, Protocol: s.Protocol, PoolSize: s.PoolSize, DB: s.DB,
		ReadTimeout: 2 * time.Second, MaxRetries: -1, DialerRetries: 1, IsClusterMode: s.Mode == "cluster",
	}
	for _, port := range s.Ports {
		options.Addrs = append(options.Addrs, fmt.Sprintf("%s:%d", s.Host, port))
	}
	if s.Mode == "sentinel" {
		options.MasterName = "mymaster"
	}
	if s.CA != "" {
		pem, err := os.ReadFile(s.CA)
		must(err)
		options.TLSConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		options.TLSConfig.RootCAs.AppendCertsFromPEM(pem)
	}
	return redis.NewUniversalClient(options)
}

func (d driver) hold(ctx context.Context, r request, steps <-chan string) {
	job := func(ctx context.Context, lease *fencepost.Lease) error {
		r.report("held", fields{"token": lease.Token(), "tokens": lease.Tokens(), "owner": lease.Owner()})
		for done := ctx.Done(); ; {
			select {
			case <-done:
				if done = nil; errors.Is(context.Cause(ctx), fencepost.ErrLost) {
					r.report("lost", fields{})
				}
			case step := <-steps:
				switch step {
				case "finish":
					return nil
				case "cancel":
					time.Sleep(ms(r.CleanUpMs))
					return ctx.Err()
				}
				r.report("write", fields{"token": lease.Token(), "isLost": lease.Err() != nil})
			}
		}
	}
	options := fencepost.Options{
		TTL: ms(r.TTLMs), Wait: ms(r.WaitMs), MinHold: ms(r.MinHoldMs), MaxHold: ms(r.MaxHoldMs),
		Shared: r.Shared, Limit: r.Limit, Label: r.Label,
	}
	var err error
	switch {
	case r.Op == "elect":
		candidate := fencepost.Candidate{Value: r.Value, TTL: options.TTL, Label: r.Label}
		err = d.locks.Elect(ctx, r.Name, candidate, job)
	case r.Names != nil:
		err = d.locks.DoAll(ctx, r.Names, options, job)
	default:
		err = d.locks.Do(ctx, r.Name, options, job)
	}
	r.report("ended", fields{"outcome": outcome(err), "detail": fmt.Sprint(err)})
}

func outcome(err error) string {
	for name, kind := range map[string]error{
		"ok": nil, "taken": fencepost.ErrTaken, "outage": fencepost.ErrOutage, "lost": fencepost.ErrLost,
		"cancelled": context.Canceled, "refused": fencepost.ErrRefused, "closed": fencepost.ErrClosed,
	} {
		if errors.Is(err, kind) {
			return name
		}
	}
	return "error"
}

func (d driver) answer(ctx context.Context, r request) {
	switch r.Op {
	case "close":
		must(d.locks.Close())
		r.report("closed", fields{})
	case "count":
		stacks := make([]byte, 16<<20)
		stacks = stacks[:runtime.Stack(stacks, true)]
		count := bytes.Count(stacks, []byte("created by fencepost.example/fencepost."))
		r.report("count", fields{"running": count})
	case "holders":
		holders, err := d.locks.Holders(ctx, r.Name)
		must(err)
		owners := []string{}
		for _, holder := range holders {
			owners = append(owners, holder.Owner)
		}
		r.report("holders", fields{"owners": owners})
	case "leader":
		for leader, err := range d.locks.Follow(ctx, r.Name) {
			must(err)
			found := fields{"owner": nil, "token": nil, "value": nil}
			if leader != nil {
				found["owner"], found["token"] = leader.Owner, leader.Token
			}
			if leader != nil && leader.Value != "" {
				found["value"] = leader.Value
			}
			r.report("leader", found)
			return
		}
	case "loop":
		d.loop(ctx, r)
	}
}

func (d driver) loop(ctx context.Context, r request) {
	end := time.Now().Add(ms(r.Ms))
	results := make([][]time.Duration, len(r.Names))
	var callers sync.WaitGroup
	for i, name := range r.Names {
		callers.Go(func() {
			for began := time.Now(); began.Before(end); began = time.Now() {
				must(d.runLocked(ctx, name, r.Library, func() {
					results[i] = append(results[i], time.Since(began))
					time.Sleep(ms(r.JobMs))
				}))
			}
		})
	}
	callers.Wait()
	waits := slices.Sorted(slices.Values(slices.Concat(results...)))
	var p99 time.Duration
	if len(waits) > 0 {
		p99 = waits[int(math.Ceil(0.99*float64(len(waits))))-1]
	}
	r.report("loop", fields{"pairs": len(waits), "p99WaitMs": p99.Seconds() * 1000})
}

func (d driver) runLocked(ctx context.Context, name string, usesLibrary bool, job func()) error {
	const limit = 30 * time.Second
	if !usesLibrary {
		run := func(context.Context, *fencepost.Lease) error { job(); return nil }
		return d.locks.Do(ctx, name, fencepost.Options{Wait: limit}, run)
	}
	// This is the backoff of redislock's README.
	options := &redislock.Options{RetryStrategy: redislock.LinearBackoff(100 * time.Millisecond)}
	lock, err := redislock.Obtain(ctx, d.client, name, limit, options)
	if err != nil {
		return err
	}
	job()
	return lock.Release(ctx)
}

var outputMutex sync.Mutex

func (r request) report(event string, f fields) {
	outputMutex.Lock()
	defer outputMutex.Unlock()
	f["id"], f["event"] = r.ID, event
	must(json.NewEncoder(os.Stdout).Encode(f))
}

func ms(count int64) time.Duration {
	return time.Duration(count) * time.Millisecond
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
