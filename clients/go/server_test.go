//go:build unix

package fencepost

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"uuid"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

// Timeouts only end a test that hangs.
const hangTime = time.Minute

var waiting = Options{Wait: hangTime}

// A server is `fencepost dev` from this checkout.
type server struct {
	address string
	admin   *redis.Client
}

func TestMain(m *testing.M) {
	logging.Disable()
	m.Run()
}

func startServer(t *testing.T, flags ...string) *server {
	program := exec.Command("node", "../../bin/fencepost.js", "dev", "--port", "0")
	program.Args = append(program.Args, flags...)
	program.Stderr = os.Stderr
	output, err := program.StdoutPipe()
	must(t, err)
	must(t, program.Start())
	t.Cleanup(func() { _ = program.Process.Signal(os.Interrupt); _ = program.Wait() })
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if address, ok := strings.CutPrefix(lines.Text(), "export FENCEPOST_NODES="); ok {
			s := &server{address: strings.Split(address, ",")[0]}
			s.admin = s.connect(t, redis.Options{ReadTimeout: hangTime})
			return s
		}
	}
	t.Fatal("fencepost dev has exited; run `npm run build` first")
	return nil
}

// run runs a parallel subtest with its own client and lock name.
func (s *server) run(t *testing.T, title string, test func(t *testing.T, l *Locks, name string)) {
	t.Run(title, func(t *testing.T) {
		t.Parallel()
		test(t, s.open(t, redis.Options{}), uuid.New().String())
	})
}

func (s *server) connect(t *testing.T, options redis.Options) *redis.Client {
	options.Addr = s.address
	client := redis.NewClient(&options)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func (s *server) open(t *testing.T, options redis.Options) *Locks {
	return open(t, s.connect(t, options))
}

func open(t *testing.T, client redis.UniversalClient) *Locks {
	l := New(client)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func (s *server) ask(t *testing.T, words ...any) any {
	t.Helper()
	reply, err := s.admin.Do(t.Context(), words...).Result()
	if err != redis.Nil {
		must(t, err)
	}
	return reply
}

func (s *server) isHeld(t *testing.T, name string) bool {
	return s.ask(t, "EXISTS", name) == int64(1)
}

func (s *server) untilWaiting(t *testing.T, name string, count int64) {
	t.Helper()
	until(t, func() bool { return readMap(s.ask(t, "KGET", name))["waiters"] == count })
}

// freeze stops the node, and returns the function that lets it continue.
func (s *server) freeze(t *testing.T) func() {
	info := s.admin.Info(t.Context(), "server").Val()
	pid, err := strconv.Atoi(regexp.MustCompile(`process_id:(\d+)`).FindStringSubmatch(info)[1])
	must(t, err)
	must(t, syscall.Kill(pid, syscall.SIGSTOP))
	thaw := func() { must(t, syscall.Kill(pid, syscall.SIGCONT)) }
	t.Cleanup(thaw)
	return thaw
}

func take(t *testing.T, l *Locks, name string, options Options) *Lease {
	t.Helper()
	lease, err := l.Acquire(t.Context(), name, options)
	must(t, err)
	t.Cleanup(func() { _ = lease.Release(t.Context()) })
	return lease
}

func nothing(context.Context, *Lease) error { return nil }

func start(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	return result
}

func until(t *testing.T, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(hangTime); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the condition hasn't come true")
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// outcome checks that the error is this outcome and no other, and that it contains the texts.
func outcome(t *testing.T, err, want error, texts ...string) {
	t.Helper()
	outcomes := []error{want, ErrTaken, ErrOutage, ErrLost, ErrRefused, ErrClosed}
	for _, each := range append(outcomes, context.Canceled, context.DeadlineExceeded) {
		if errors.Is(err, each) != errors.Is(want, each) {
			t.Fatalf("got %q, want %q", err, want)
		}
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Fatalf("%q lacks %q", err, text)
		}
	}
}

// record returns a function that lists the stages so far.
func record(l *Locks) func() string {
	var mutex sync.Mutex
	var stages []string
	l.OnEvent = func(_ context.Context, event Event) {
		mutex.Lock()
		defer mutex.Unlock()
		stages = append(stages, string(event.Stage))
	}
	return func() string {
		mutex.Lock()
		defer mutex.Unlock()
		return strings.Join(stages, " ")
	}
}

// An interceptor is a hook of go-redis for single commands.
type interceptor func(ctx context.Context, command redis.Cmder, next redis.ProcessHook) error

func (interceptor) DialHook(next redis.DialHook) redis.DialHook { return next }

func (interceptor) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (i interceptor) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, command redis.Cmder) error { return i(ctx, command, next) }
}

// intercept passes the commands with this word to the interceptor.
func intercept(l *Locks, word any, i interceptor) {
	l.sender.client.AddHook(interceptor(
		func(ctx context.Context, command redis.Cmder, next redis.ProcessHook) error {
			if slices.Contains(command.Args(), word) {
				return i(ctx, command, next)
			}
			return next(ctx, command)
		}))
}
