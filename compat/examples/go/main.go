// This driver runs examples/go/fencepost for the tests in compat/examples, which describe its
// interface.
package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/report/fencepost"
)

type settings struct {
	Mode, Host, User, Password, CA, Name string
	Ports                                []int
	Protocol                             int
}

type operation struct {
	Op, Name                         string
	Names                            []string
	ID, TTLMs, WaitMs, CleanUpMs, Ms int64
}

type event map[string]any

// A caller is one call of Do.
type caller struct {
	cancel context.CancelFunc
	steps  chan string
}

func main() {
	var s settings
	if err := json.Unmarshal([]byte(os.Args[1]), &s); err != nil {
		log.Fatal(err)
	}
	client := connect(s)
	defer client.Close()
	locks := fencepost.New(client)
	report(event{"event": "ready"})

	callers := map[int64]caller{}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var op operation
		if err := input.Decode(&op); err != nil {
			log.Fatal(err)
		}
		switch op.Op {
		case "hold":
			ctx, cancel := context.WithCancel(context.Background())
			c := caller{cancel, make(chan string, 64)}
			callers[op.ID] = c
			go c.hold(ctx, locks, op)
			runtime.Gosched() // Go would otherwise start the newest goroutine first.
		case "close":
			go func() {
				_ = locks.Close()
				report(event{"id": op.ID, "event": "closed"})
			}()
		case "loop":
			go loop(locks, op)
		case "count":
			report(event{"id": op.ID, "event": "count", "running": countGoroutines()})
		case "cancel":
			callers[op.ID].cancel()
			fallthrough
		default:
			select {
			case callers[op.ID].steps <- op.Op:
			default: // The call has ended, so it reads no more steps.
			}
		}
	}
}

func connect(s settings) *redis.Client {
	var addresses []string
	for _, port := range s.Ports {
		addresses = append(addresses, fmt.Sprintf("%s:%d", s.Host, port))
	}
	var tlsConfig *tls.Config
	if s.CA != "" {
		pem, err := os.ReadFile(s.CA)
		if err != nil {
			log.Fatal(err)
		}
		tlsConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		tlsConfig.RootCAs.AppendCertsFromPEM(pem)
	}
	if s.Mode != "sentinel" {
		return redis.NewClient(&redis.Options{
			Addr: addresses[0], Username: s.User, Password: s.Password, TLSConfig: tlsConfig,
			ClientName: s.Name, Protocol: s.Protocol,
		})
	}
	return redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: "mymaster", SentinelAddrs: addresses, TLSConfig: tlsConfig,
		Username: s.User, Password: s.Password,
		SentinelUsername: s.User, SentinelPassword: s.Password,
		ReadTimeout: 2 * time.Second, MaxRetries: -1,
		ClientName: s.Name, Protocol: s.Protocol,
	})
}

func (c caller) hold(ctx context.Context, locks *fencepost.Locks, op operation) {
	ttl := time.Duration(op.TTLMs) * time.Millisecond
	wait := time.Duration(op.WaitMs) * time.Millisecond
	err := locks.Do(ctx, op.Name, ttl, wait, func(ctx context.Context, token int64) error {
		report(event{"id": op.ID, "event": "held", "token": token})
		for done := ctx.Done(); ; {
			select {
			case <-done:
				done = nil
				if isLost(ctx) {
					report(event{"id": op.ID, "event": "lost"})
				}
			case step := <-c.steps:
				switch step {
				case "finish":
					return nil
				case "cancel":
					time.Sleep(time.Duration(op.CleanUpMs) * time.Millisecond)
					return ctx.Err()
				}
				report(event{"id": op.ID, "event": "write", "token": token, "isLost": isLost(ctx)})
			}
		}
	})
	report(event{"id": op.ID, "event": "ended", "outcome": outcome(err), "detail": fmt.Sprint(err)})
}

func loop(locks *fencepost.Locks, op operation) {
	end := time.Now().Add(time.Duration(op.Ms) * time.Millisecond)
	var pairs atomic.Int64
	var callers sync.WaitGroup
	job := func(context.Context, int64) error { pairs.Add(1); return nil }
	for _, name := range op.Names {
		callers.Go(func() {
			for limit := 30 * time.Second; time.Now().Before(end); {
				if err := locks.Do(context.Background(), name, limit, limit, job); err != nil {
					log.Fatal(err)
				}
			}
		})
	}
	callers.Wait()
	report(event{"id": op.ID, "event": "loop", "pairs": pairs.Load()})
}

func countGoroutines() int {
	stacks := make([]byte, 16<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	return bytes.Count(stacks, []byte("created by example.com/report/fencepost."))
}

func isLost(ctx context.Context) bool {
	return ctx.Err() != nil && errors.Is(context.Cause(ctx), fencepost.ErrLost)
}

func outcome(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, fencepost.ErrLost):
		return "lost"
	case errors.Is(err, fencepost.ErrTaken):
		return "timeout"
	case errors.Is(err, context.Canceled):
		return "cancelled"
	}
	return "error"
}

var outputMutex sync.Mutex

func report(e event) {
	outputMutex.Lock()
	defer outputMutex.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(e); err != nil {
		log.Fatal(err)
	}
}
