package fencepost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"regexp"
	"time"
)

// A Candidate describes how to stand in an election.
type Candidate struct {
	// Value is the text that followers see while this candidate leads, such as its address.
	Value string
	// TTL is how long a crashed leader keeps its place. The default is ten seconds.
	TTL time.Duration
	// Label becomes part of the owner.
	Label string
}

// A Holder is a holder of a lock, or the leader of an election.
type Holder struct {
	// Owner is empty if another library keeps the lock in a hash.
	Owner string
	Token int64
	// Value is the text that a leader has published, if any.
	Value string
}

// Elect waits as a standby, and then runs the job as the leader, like [Locks.Do]. The job resigns by
// returning. The wait outlasts outages, and raises no alert on the server.
func (l *Locks) Elect(ctx context.Context, name string, candidate Candidate, job Job) error {
	options := Options{TTL: cmp.Or(candidate.TTL, 10*time.Second), Wait: Forever, Label: candidate.Label}
	t := terms{Options: options, names: []string{name}, isCandidate: true, value: candidate.Value}
	return l.do(ctx, t, job)
}

// Follow yields the leader at first and after each change, or nil if there is none. It asks once a
// second, and sees no change during an outage. The sequence ends with ctx or [Locks.Close], or after
// it has yielded an [ErrRefused].
func (l *Locks) Follow(ctx context.Context, name string) iter.Seq2[*Holder, error] {
	return func(yield func(*Holder, error) bool) {
		var last Holder
		for isFirst, wasInOutage := true, false; ; sleep(ctx, time.Second, l.open.Done()) {
			holders, err := l.Holders(ctx, name)
			isInOutage := errors.Is(err, ErrOutage)
			if isInOutage && !wasInOutage {
				slog.WarnContext(ctx, "fencepost: the follower keeps trying", "error", err)
			}
			wasInOutage = isInOutage
			var leader *Holder
			var current Holder
			if len(holders) > 0 {
				leader, current = &holders[0], holders[0]
			}
			switch {
			case l.interruption(ctx) != nil:
				return
			case isInOutage:
			case err != nil:
				yield(nil, err)
				return
			case isFirst || current != last:
				if isFirst, last = false, current; !yield(leader, nil) {
					return
				}
			}
		}
	}
}

// Holders returns the current holders of a lock. The leader of an election is its only holder.
func (l *Locks) Holders(ctx context.Context, name string) ([]Holder, error) {
	asking, stop := l.untilClosed(ctx)
	defer stop()
	a := l.sender.ask(asking, l.sender.acquisitions, now().Add(outageTime), "KGET", name)
	err := cmp.Or(l.interruption(ctx), a.err)
	items, isList := readMap(a.reply)["holders"].([]any)
	if err == nil && a.reply != nil && !isList {
		err = unexpectedReply(a.reply)
	}
	if err != nil {
		return nil, fmt.Errorf("can't read the holders of the lock %q: %w", name, err)
	}
	var holders []Holder
	for _, item := range items {
		holders = append(holders, readHolder(readMap(item)))
	}
	return holders, nil
}

var publishedValue = regexp.MustCompile(`(?s):[\da-f-]{36}:value\((.*)\)$`)

func readHolder(fields map[any]any) (holder Holder) {
	holder.Owner, _ = fields["owner"].(string)
	holder.Token, _ = fields["token"].(int64)
	if match := publishedValue.FindStringSubmatch(holder.Owner); match != nil {
		holder.Value = match[1]
	}
	return holder
}

// readMap also reads the flat list that stands for a map in RESP2.
func readMap(reply any) map[any]any {
	if fields, ok := reply.(map[any]any); ok {
		return fields
	}
	fields := map[any]any{}
	for items, _ := reply.([]any); len(items) >= 2; items = items[2:] {
		name, _ := items[0].(string)
		fields[name] = items[1]
	}
	return fields
}
