// Package fencepost runs jobs under Fencepost locks. Copy this file into your project.
// It needs Go 1.27 or later, and go-redis 9.8 or later.
//
// The manual's page docs/design/lock-contract.md gives the reasons for the rules in this file.
package fencepost

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// Use errors.Is to find these in the error of Do.
var (
	ErrTaken       = errors.New("another owner holds the lock")
	ErrUnavailable = errors.New("the lock server didn't reply in time")
	ErrLost        = errors.New("the lock was lost")
	ErrClosed      = errors.New("the locks are closed")
)

const (
	silenceLimit   = 5 * time.Second  // A node without a leader replies within four seconds.
	releaseLimit   = 10 * time.Second // A caller waits this long for its release.
	dialLimit      = 30 * time.Second // go-redis' defaults need 20 s to leave a frozen Sentinel.
	reconnectPause = 100 * time.Millisecond
	unansweredMax  = 500 // Further acquisitions are held back, so that they delay no holder.
)

// Locks sends the commands of all its callers on one connection, which doesn't belong to your pool.
type Locks struct {
	conn        *connection
	closed      chan struct{}
	changed     *sync.Cond // Its mutex guards the counts, and the closing of `closed`.
	calls, jobs int
}

// New copies the settings of a client from redis.NewClient or redis.NewFailoverClient. Create one
// Locks for your whole program, and close it before the client.
func New(client *redis.Client) *Locks {
	conn := newConnection(client.Options())
	return &Locks{conn: conn, closed: make(chan struct{}), changed: sync.NewCond(new(sync.Mutex))}
}

// Do waits up to `wait` for the lock, and extends its lease until the job returns. A wait of 0
// tries once. A loss cancels the job's context with the cause ErrLost, which Do then returns too.
func (l *Locks) Do(ctx context.Context, name string, ttl, wait time.Duration,
	job func(ctx context.Context, token int64) error) (err error) {
	if name == "" || ttl < 100*time.Millisecond || wait < 0 {
		return errors.New("a lock needs a name, a ttl of at least 100ms, and a wait of 0 or more")
	}
	l.count(&l.calls, +1)
	defer l.count(&l.calls, -1)
	c := &call{conn: l.conn, name: name, owner: rand.Text(), ttl: ttl}
	grant, err := c.acquire(ctx, l.closed, now().Add(wait))
	if err != nil {
		c.release()
		return fmt.Errorf("can't acquire %q: %w", name, err)
	}
	l.count(&l.jobs, +1)
	held := c.hold(ctx, grant)
	defer func() { // This also runs if the job panics.
		loss := held.end()
		l.count(&l.jobs, -1)
		if released := c.release(); loss == nil && released.isRefused {
			loss = cmp.Or(released.err, ErrLost)
		}
		if loss != nil {
			err = errors.Join(loss, err)
		}
	}()
	return job(held, grant.value)
}

// Close ends the waiting calls and all later ones with ErrClosed. It doesn't wait for running jobs:
// they keep their locks, and the last one's release closes the connection. Close returns nil.
func (l *Locks) Close() error {
	l.changed.L.Lock()
	defer l.changed.L.Unlock()
	if !isDone(l.closed) {
		close(l.closed)
	}
	for l.calls > l.jobs {
		l.changed.Wait()
	}
	l.stopIfUnused()
	return nil
}

func (l *Locks) count(counter *int, step int) {
	l.changed.L.Lock()
	defer l.changed.L.Unlock()
	*counter += step
	l.stopIfUnused()
	l.changed.Broadcast()
}

func (l *Locks) stopIfUnused() {
	if l.calls == 0 && isDone(l.closed) {
		l.conn.stop()
		<-l.conn.stopped
	}
}

// A call is one use of Do. It has its own owner, so each of its commands can safely be repeated.
type call struct {
	conn         *connection
	name, owner  string
	ttl          time.Duration
	needsRelease bool
}

// acquire has no timer: the server ends a wait, and the connection reports an outage.
func (c *call) acquire(ctx context.Context, closed chan struct{}, end time.Time) (result, error) {
	deadline := slices.MaxFunc([]time.Time{end, now().Add(silenceLimit)}, time.Time.Compare)
	var grant result
	for isLast := false; ; isLast = now().After(deadline) {
		if ctx.Err() == nil && !isDone(closed) {
			r := c.send("KLOCK", deadline, end)
			select {
			case <-r.done:
			case <-ctx.Done():
			case <-closed:
			}
			grant = c.conn.withdraw(r)
			c.needsRelease = c.needsRelease || grant.sendCount > 0 && !grant.isRefused
		}
		switch {
		case ctx.Err() != nil:
			return grant, ctx.Err()
		case isDone(closed):
			return grant, ErrClosed
		case grant.value == 0:
			return grant, cmp.Or(grant.err, ErrTaken)
		case now().Sub(grant.sentAt) <= c.ttl/3:
			return grant, nil
		case isLast:
			return grant, fmt.Errorf("%w: a grant takes over a third of the ttl", ErrUnavailable)
		}
		// The grant is old, and may have expired. Another KLOCK renews it, or waits again.
	}
}

// release also ends a wait, and frees a lease whose token is still in flight. It never withdraws
// its request, because a wait that stayed in the queue would get the lock later. Leaving a frozen
// node can take longer than the caller waits, so the retries continue until the lease has expired.
func (c *call) release() result {
	if !c.needsRelease {
		return result{}
	}
	r := c.send("KUNLOCK", now().Add(max(c.ttl, releaseLimit)), time.Time{})
	select {
	case <-r.done:
		return r.result
	case <-time.After(min(c.ttl, releaseLimit)):
		return result{}
	}
}

func (c *call) send(command string, deadline, waitEnd time.Time) *request {
	words := []string{command, c.name, c.owner}
	if command != "KUNLOCK" {
		words = append(words, fmt.Sprint(c.ttl.Milliseconds()))
	}
	r := &request{words: words, deadline: deadline, waitEnd: waitEnd, done: make(chan struct{})}
	c.conn.submit(r)
	return r
}

// A lease is the context of a job.
type lease struct {
	context.Context
	cancel             context.CancelCauseFunc
	trustEnd           atomic.Pointer[time.Time]
	hasLoss            atomic.Bool
	returned, extended chan struct{} // closed after the job, and after the last extension
	failure            error         // the reason why an extension has failed
}

// hold extends the lease until the job has returned, because a cancelled job may still clean up.
func (c *call) hold(ctx context.Context, grant result) *lease {
	s := &lease{returned: make(chan struct{}), extended: make(chan struct{})}
	s.Context, s.cancel = context.WithCancelCause(ctx)
	s.trust(grant.sentAt, c.ttl)
	go func() {
		defer close(s.extended)
		for last := grant; s.sleep(last.sentAt.Add(c.ttl/3), nil) && !s.isLost(); {
			r := c.send("KEXTEND", *s.trustEnd.Load(), time.Time{})
			isRunning := s.sleep(*s.trustEnd.Load(), r.done)
			if last = c.conn.withdraw(r); !isRunning || last.value != grant.value || s.isLost() {
				s.failure = last.err
				break
			}
			s.trust(last.sentAt, c.ttl)
		}
		if !isDone(s.returned) {
			s.lose()
		}
	}()
	return s
}

// Err reads the clock, because after a pause of the process, the job may run before any timer.
func (s *lease) Err() error {
	s.isLost()
	return s.Context.Err()
}

// end stops the extensions, and returns an error if the lease was lost during the job.
func (s *lease) end() error {
	isLost := s.isLost()
	close(s.returned)
	<-s.extended
	s.cancel(nil)
	if isLost {
		return errors.Join(ErrLost, s.failure)
	}
	return nil
}

// trust counts from the sending of a command, and leaves a tenth of the time for clock drift.
func (s *lease) trust(sentAt time.Time, ttl time.Duration) {
	s.trustEnd.Store(new(sentAt.Add(ttl - ttl/10)))
}

func (s *lease) isLost() bool {
	if !now().Before(*s.trustEnd.Load()) {
		s.lose()
	}
	return s.hasLoss.Load()
}

func (s *lease) lose() {
	s.hasLoss.Store(true)
	s.cancel(ErrLost)
}

// sleep returns false if the job has returned. It reads the clock every second, because timers
// stand still while the machine is suspended.
func (s *lease) sleep(until time.Time, wake chan struct{}) bool {
	for now().Before(until) && !isDone(wake) && !isDone(s.returned) {
		select {
		case <-wake:
		case <-s.returned:
		case <-time.After(min(until.Sub(now()), time.Second)):
		}
	}
	return !isDone(s.returned)
}

// A request is a command that the connection repeats until it has a result.
type request struct {
	words             []string
	deadline, waitEnd time.Time
	done              chan struct{}
	waitID            int64
	failureCount      int // of connections, since a node has last answered the request
	result
}

type result struct {
	value     int64 // 0 for nil
	err       error
	sentAt    time.Time // of the last copy
	sendCount int
	isRefused bool // The only copy has got nil, 0 or an error.
}

func (r *request) finish(value int64, err error) {
	if !isDone(r.done) {
		r.value, r.err = value, err
		close(r.done)
	}
}

// A connection has one goroutine that connects and writes, and one that reads. So a pending KPOLL
// delays nothing: the server answers it as soon as the next command arrives.
type connection struct {
	stop          context.CancelFunc
	wake, stopped chan struct{}

	mutex                sync.Mutex // guards these fields, and all unfinished requests
	urgent, acquisitions []*request // not sent yet
	unanswered           []*request // nil stands for KPOLL.
	waits                map[int64]*request
	lastID               int64
	failure              error // of the last connection, until a node replies again
}

func newConnection(options *redis.Options) *connection {
	ctx, stop := context.WithCancel(context.Background())
	c := &connection{stop: stop, wake: make(chan struct{}, 1), stopped: make(chan struct{})}
	c.waits = map[int64]*request{}
	go func() {
		defer close(c.stopped)
		for c.awaitRequest(ctx) {
			c.retry(c.serve(ctx, options))
			select {
			case <-time.After(reconnectPause):
			case <-ctx.Done():
			}
		}
	}()
	return c
}

func (c *connection) submit(r *request) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.enqueue(r)
}

// withdraw returns the request's result. No copy is sent afterwards, so none follows the release.
func (c *connection) withdraw(r *request) result {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	r.finish(0, c.failure)
	return r.result
}

func (c *connection) enqueue(r *request) {
	if r.words[0] == "KLOCK" {
		c.acquisitions = append(c.acquisitions, r)
	} else {
		c.urgent = append(c.urgent, r)
	}
	c.wakeWriter()
}

func (c *connection) wakeWriter() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *connection) awaitRequest(ctx context.Context) bool {
	select {
	case <-c.wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// retry prepares the next connection. Waits end with their connection, so they are repeated too.
// One failure ends no request, because a firewall may just have forgotten an idle connection.
func (c *connection) retry(failure error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	byID := func(a, b *request) int { return cmp.Compare(a.waitID, b.waitID) }
	waits := slices.SortedFunc(maps.Values(c.waits), byID)
	requests := slices.Concat(waits, c.unanswered, c.urgent, c.acquisitions)
	clear(c.waits)
	c.unanswered, c.urgent, c.acquisitions, c.failure = nil, nil, nil, failure
	for _, r := range requests {
		if r == nil || isDone(r.done) {
			continue
		}
		if r.failureCount++; !isTemporary(failure) {
			r.finish(0, failure)
		} else if r.failureCount > 1 && now().After(r.deadline) {
			r.finish(0, errors.Join(ErrUnavailable, failure))
		} else {
			c.enqueue(r)
		}
	}
}

// serve uses one socket until it fails. go-redis connects and logs in, but can't send the commands,
// because it doesn't write while it waits for a reply.
func (c *connection) serve(ctx context.Context, o *redis.Options) error {
	dialing, cancel := context.WithTimeout(ctx, dialLimit)
	defer cancel()
	socket, err := o.Dialer(dialing, o.Network, o.Addr) // This asks Sentinel, if the client does.
	if err != nil {
		return err
	}
	client := redis.NewClient(&redis.Options{
		Dialer:   func(context.Context, string, string) (net.Conn, error) { return socket, nil },
		Protocol: 2, MaxRetries: -1, ReadTimeout: silenceLimit, OnConnect: o.OnConnect,
		DB: o.DB, ClientName: o.ClientName, Username: o.Username, Password: o.Password,
		CredentialsProvider:        o.CredentialsProvider,
		CredentialsProviderContext: o.CredentialsProviderContext,
	})
	defer client.Close()
	defer reset(socket)
	defer context.AfterFunc(ctx, func() { reset(socket) })()
	if err := client.Conn().Do(dialing, "HELLO").Err(); err != nil { // HELLO needs no permission.
		return err
	}
	_ = socket.SetDeadline(time.Time{})
	failed := make(chan error, 1)
	go func() {
		failed <- c.read(socket)
		reset(socket) // The writer may be blocked.
	}()
	for {
		if batch := c.takeBatch(socket); len(batch) > 0 {
			_, _ = socket.Write(batch) // After a failed write, the reader fails too.
		}
		select {
		case <-c.wake:
		case err := <-failed:
			return err
		}
	}
}

// reset discards unsent bytes. After an ordinary close, the kernel could still deliver a KLOCK.
func reset(socket net.Conn) {
	if secure, ok := socket.(*tls.Conn); ok {
		socket = secure.NetConn()
	}
	if tcp, ok := socket.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = socket.Close()
}

func (c *connection) takeBatch(socket net.Conn) (batch []byte) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	wasIdle := len(c.unanswered) == 0
	for len(c.urgent) > 0 {
		batch = c.appendCopy(batch, shift(&c.urgent))
	}
	for c.canAcquire() {
		batch = c.appendCopy(batch, shift(&c.acquisitions))
	}
	if c.needsPoll() {
		c.unanswered, batch = append(c.unanswered, nil), appendCommand(batch, "KPOLL")
	}
	if wasIdle {
		c.watchSilence(socket)
	}
	return batch
}

func (c *connection) canAcquire() bool {
	return len(c.acquisitions) > 0 && len(c.unanswered) < unansweredMax
}

func (c *connection) needsPoll() bool {
	isPolling := len(c.unanswered) > 0 && c.unanswered[len(c.unanswered)-1] == nil
	return len(c.waits) > 0 && !isPolling
}

func (c *connection) appendCopy(batch []byte, r *request) []byte {
	if isDone(r.done) {
		return batch
	}
	r.sentAt, r.sendCount, c.unanswered = now(), r.sendCount+1, append(c.unanswered, r)
	left := r.waitEnd.Sub(r.sentAt)
	if left <= 0 {
		return appendCommand(batch, r.words...)
	}
	c.lastID++
	r.waitID = c.lastID
	wait := []string{"WAIT", fmt.Sprint(left.Milliseconds() + 1), "ASYNC", fmt.Sprint(r.waitID)}
	return appendCommand(batch, slices.Concat(r.words, wait)...)
}

func (c *connection) watchSilence(socket net.Conn) {
	var deadline time.Time
	if len(c.unanswered) > 0 {
		deadline = time.Now().Add(silenceLimit)
	}
	_ = socket.SetReadDeadline(deadline)
}

func (c *connection) read(socket net.Conn) error {
	for input := bufio.NewReader(socket); ; {
		if _, err := input.Peek(1); errors.Is(err, os.ErrDeadlineExceeded) {
			// If this process was paused, the reply has arrived in the meantime.
			_ = socket.SetReadDeadline(time.Now().Add(reconnectPause))
		} else if err != nil {
			return err
		}
		reply, err := readReply(input)
		if err == nil {
			err = c.receive(socket, reply)
		}
		if err != nil {
			return err
		}
	}
}

// receive returns an error if the connection has to be replaced.
func (c *connection) receive(socket net.Conn, reply any) (failure error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	err, _ := reply.(error)
	if len(c.unanswered) == 0 || err != nil && (c.unanswered[0] == nil || isTemporary(err)) {
		return cmp.Or(err, errors.New("the lock server has sent an unexpected reply"))
	}
	if r := shift(&c.unanswered); r == nil {
		failure = c.endWaits(reply)
	} else if reply == "QUEUED" {
		c.waits[r.waitID], r.failureCount = r, 0
	} else {
		r.answer(reply)
	}
	c.failure = nil
	c.watchSilence(socket)
	if c.canAcquire() || c.needsPoll() {
		c.wakeWriter()
	}
	return failure
}

func (c *connection) endWaits(reply any) (failure error) {
	pairs, _ := reply.([]any)
	for _, each := range pairs {
		pair := each.([]any)
		id := pair[0].(int64)
		if err, ok := pair[1].(error); ok && isTemporary(err) {
			failure = err
		} else if r := c.waits[id]; r != nil {
			r.answer(pair[1])
			delete(c.waits, id)
		}
	}
	return failure
}

func (r *request) answer(reply any) {
	value, _ := reply.(int64)
	err, _ := reply.(error)
	if !isDone(r.done) {
		r.isRefused = value == 0 && r.sendCount == 1
	}
	r.finish(value, err)
}

var temporaryReply = regexp.MustCompile(
	`^(CLUSTERDOWN|LOADING|UNCERTAIN|TRYAGAIN|LATE|ERR max number of clients)\b`)

// Some versions of go-redis before 9.20 pass on only the text of a Sentinel's error.
var refusedLogin = regexp.MustCompile(`\b(WRONGPASS|NOAUTH|NOPERM) `)

// isTemporary returns whether another attempt, perhaps through another node, can succeed.
func isTemporary(err error) bool {
	// redis.Nil comes from a Sentinel that knows no master.
	if reply, ok := errors.AsType[redis.Error](err); ok && reply != error(redis.Nil) {
		// A wait gets the refusal of a recovery period only at its end.
		isRecovering := strings.HasPrefix(reply.Error(), "TRYAGAIN the server has recovered")
		return temporaryReply.MatchString(reply.Error()) && !isRecovering
	}
	if refusedLogin.MatchString(err.Error()) {
		return false
	}
	netErr, ok := errors.AsType[*net.OpError](err)
	isTLSAlert := ok && netErr.Op == "remote error"
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return !isTLSAlert && !isUntrusted
}

func appendCommand(batch []byte, words ...string) []byte {
	batch = fmt.Appendf(batch, "*%d\r\n", len(words))
	for _, word := range words {
		batch = fmt.Appendf(batch, "$%d\r\n%s\r\n", len(word), word)
	}
	return batch
}

// readReply reads the types of RESP2 that the lock commands return. go-redis' parser is internal.
func readReply(input *bufio.Reader) (any, error) {
	line, err := input.ReadString('\n')
	if err != nil {
		return nil, err
	}
	switch text := strings.TrimSpace(line[1:]); {
	case line == "$-1\r\n" || line == "*-1\r\n":
		return nil, nil
	case line[0] == '+':
		return text, nil
	case line[0] == '-':
		return replyError(text), nil
	case line[0] == ':':
		return strconv.ParseInt(text, 10, 64)
	case line[0] == '*':
		var items []any
		count, err := strconv.Atoi(text)
		for err == nil && len(items) < count {
			var item any
			item, err = readReply(input)
			items = append(items, item)
		}
		return items, err
	}
	return nil, fmt.Errorf("the lock server has sent the unexpected reply %q", line)
}

// A replyError is a redis.Error, like the error replies that go-redis returns.
type replyError string

func (e replyError) Error() string { return string(e) }
func (replyError) RedisError()     {}

var clock struct {
	sync.Mutex
	lookedAt time.Time
	lead     time.Duration // of the uptime over Go's monotonic clock
}

var bootedAt = time.Now().Add(-readUptime())

// now is like time.Now, but also counts the time in which the machine was suspended. It follows
// only steps of more than a second, because some containers have no finer uptime.
func now() time.Time {
	clock.Lock()
	defer clock.Unlock()
	if time.Since(clock.lookedAt) > time.Millisecond {
		uptime := readUptime() // This comes first, so that a pause here can't look like a step.
		clock.lookedAt = time.Now()
		if lead := uptime - clock.lookedAt.Sub(bootedAt); lead > clock.lead+time.Second {
			clock.lead = lead
		}
	}
	return time.Now().Add(clock.lead)
}

// readUptime uses the wall clock outside Linux. Setting that forward can only end trust early.
func readUptime() time.Duration {
	if runtime.GOOS != "linux" {
		return time.Duration(time.Now().UnixNano())
	}
	text, _ := os.ReadFile("/proc/uptime")
	seconds, _, _ := strings.Cut(string(text), " ")
	uptime, _ := time.ParseDuration(seconds + "s")
	return uptime
}

func isDone(signal chan struct{}) bool {
	select {
	case <-signal:
		return true
	default:
		return false
	}
}

func shift(queue *[]*request) *request {
	first := (*queue)[0]
	*queue = (*queue)[1:]
	return first
}
