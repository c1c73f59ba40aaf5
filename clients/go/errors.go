package fencepost

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"

	"github.com/redis/go-redis/v9"
)

// These are the outcomes of a call. Find them with errors.Is. A cancelled wait returns the error of
// its context instead.
var (
	// ErrTaken means that the lock was still taken at the end of the wait.
	ErrTaken = errors.New("the lock is taken")
	// ErrOutage means that no leader has replied, so the lock may be free or taken.
	ErrOutage = errors.New("the lock server hasn't replied in time")
	// ErrLost means that the lease has ended before its job, so another holder may have worked at
	// the same time.
	ErrLost = errors.New("the lease was lost")
	// ErrRefused means that a repetition wouldn't help, as with a wrong password or in a recovery
	// period. The error also wraps that of go-redis.
	ErrRefused = errors.New("the request was refused")
	// ErrHeldByCaller comes in addition to ErrTaken or context.DeadlineExceeded, if the call's
	// context carries a lease of the lock.
	ErrHeldByCaller = errors.New("the caller itself holds it; " +
		"set Reentrant to share an exclusive lease, or one of the same mode")
	// ErrClosed means that the Locks was closed before the job began.
	ErrClosed = errors.New("the Locks is closed")
)

var temporaryReply = regexp.MustCompile(
	`^(CLUSTERDOWN|LOADING|UNCERTAIN|TRYAGAIN|LATE|MOVED|ASK|ERR max number of clients)\b`)

// isTemporary returns whether another copy of a command can succeed, perhaps through another node.
func isTemporary(err error) bool {
	if redis.IsAuthError(err) || redis.IsPermissionError(err) {
		return false
	}
	// redis.Nil comes from a Sentinel that knows no master.
	if reply, ok := errors.AsType[redis.Error](err); ok && reply != error(redis.Nil) {
		isRecovering := strings.HasPrefix(reply.Error(), "TRYAGAIN the server has recovered")
		return temporaryReply.MatchString(reply.Error()) && !isRecovering
	}
	netErr, ok := errors.AsType[*net.OpError](err)
	isTLSAlert := ok && netErr.Op == "remote error"
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return !isTLSAlert && !isUntrusted
}

// isNilReply sees through a hook that wraps errors. Unlike errors.Is, it doesn't enter the joined
// errors of Sentinels, whose nil would turn an outage into ErrTaken.
func isNilReply(err error) bool {
	for ; err != nil; err = errors.Unwrap(err) {
		if err == redis.Nil {
			return true
		}
	}
	return false
}

// outage names the last failure, and the setting that may be at fault. It doesn't wrap the failure,
// because a dial's timeout is a context.DeadlineExceeded, which would look like a cancellation.
func outage(failure error) error {
	netErr, ok := errors.AsType[net.Error](failure)
	switch {
	case errors.Is(failure, redis.ErrPoolTimeout) || errors.Is(failure, redis.ErrPoolExhausted):
		return fmt.Errorf("%w: %v; raise the client's PoolSize or MaxActiveConns", ErrOutage, failure)
	case failure == nil || ok && netErr.Timeout():
		return fmt.Errorf("%w: the node is silent, or the client's pool is busy; to leave a frozen "+
			"node in time, give the client ReadTimeout 2s, MaxRetries -1 and DialerRetries 1", ErrOutage)
	}
	return fmt.Errorf("%w: %v", ErrOutage, failure)
}

func refused(cause error) error {
	return fmt.Errorf("%w: %w", ErrRefused, cause)
}

func unexpectedReply(reply any) error {
	return fmt.Errorf("%w: the reply %#v isn't that of a Fencepost server", ErrRefused, reply)
}
