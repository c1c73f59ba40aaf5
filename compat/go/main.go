// Command driver runs lock libraries for Go. The protocol is described in compat/adapters/lock-driver.ts.
//
// The first argument selects the library. With --cluster, it uses a Redis Cluster client.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9/logging"
)

type session interface {
	// acquire returns nil if the lock is held. If wait is zero, it tries only once.
	acquire(name string, ttl, wait time.Duration) (lock, error)
	close() error
}

type lock interface {
	// extend returns false if the lock was lost.
	extend(ttl time.Duration) (bool, error)
	// release returns false if the lock was lost.
	release() (bool, error)
}

// tokenReader is a lock of a Redlock library.
type tokenReader interface {
	// token returns nil if the lock was lost.
	token() (any, error)
}

// settler is a session of a library that returns once a majority has replied.
type settler interface {
	// settle waits for the requests in flight.
	settle()
}

type endpoint struct {
	Host string
	Port int
	DB   int
	// TimeoutMs limits the wait for a reply. Zero selects the library's default.
	TimeoutMs int
}

func (e endpoint) address() string { return fmt.Sprintf("%s:%d", e.Host, e.Port) }

type request struct {
	ID   int
	Call string
	endpoint
	Others  []endpoint
	Session int
	Lock    int
	Name    string
	TTLMs   int
	WaitMs  int
}

const poll = 10 * time.Millisecond

var (
	libraries = map[string]func(servers []endpoint) (session, error){
		"go-redis":          openRecipe,
		"redsync":           openRedsync,
		"redsync-defaults":  openRedsyncWithDefaults,
		"redsync-fail-fast": openRedsyncFailingFast,
		"redislock":         openRedislock,
		"rueidislock":       openRueidislock,
	}
	isCluster = slices.Contains(os.Args, "--cluster")

	mutex    sync.Mutex
	sessions []session
	locks    []lock
)

func main() {
	open, known := libraries[os.Args[1]]
	if !known {
		log.Fatalf("unknown library: %s", os.Args[1])
	}
	logging.Disable() // go-redis logs every failed connection
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		var request request
		if err := json.Unmarshal(lines.Bytes(), &request); err != nil {
			log.Fatal(err)
		}
		go func() {
			result, err := run(request, open)
			reply := map[string]any{"id": request.ID, "result": result}
			if err != nil {
				reply = map[string]any{"id": request.ID, "error": err.Error()}
			}
			line, _ := json.Marshal(reply)
			// A single write, so that concurrent replies are not mixed.
			os.Stdout.Write(append(line, '\n'))
		}()
	}
}

func run(request request, open func([]endpoint) (session, error)) (any, error) {
	ttl := time.Duration(request.TTLMs) * time.Millisecond
	switch request.Call {
	case "open":
		opened, err := open(append([]endpoint{request.endpoint}, request.Others...))
		if err != nil {
			return nil, err
		}
		return keep(&sessions, opened), nil
	case "acquire":
		wait := time.Duration(request.WaitMs) * time.Millisecond
		held, err := find(&sessions, request.Session).acquire(request.Name, ttl, wait)
		if held == nil || err != nil {
			return nil, err
		}
		return keep(&locks, held), nil
	case "extend":
		return find(&locks, request.Lock).extend(ttl)
	case "release":
		return find(&locks, request.Lock).release()
	case "token":
		return find(&locks, request.Lock).(tokenReader).token()
	case "settle":
		find(&sessions, request.Session).(settler).settle()
		return nil, nil
	case "close":
		return nil, find(&sessions, request.Session).close()
	}
	return nil, fmt.Errorf("unknown call: %s", request.Call)
}

// keep stores a value and returns its handle.
func keep[T any](table *[]T, value T) int {
	mutex.Lock()
	defer mutex.Unlock()
	*table = append(*table, value)
	return len(*table) - 1
}

func find[T any](table *[]T, handle int) T {
	mutex.Lock()
	defer mutex.Unlock()
	return (*table)[handle]
}
