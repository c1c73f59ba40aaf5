package main

import (
	"log"

	"github.com/anishathalye/porcupine"
)

// A command and its outcome. Result is nil if the outcome is unknown.
type call struct {
	Kind, Key, Owner           string
	SentMicros, AnsweredMicros int64
	Result                     *result
}

type result struct {
	Ok    bool
	Owner string
	// A token or the value of a counter; 0 if the reply has none.
	Number int64
}

// One key: a lock that never expires, or a counter.
type state struct {
	owner string
	// The owner's token; 0 until a reply shows it.
	token int64
	// The largest token of the earlier owners.
	formerToken int64
	count       int64
}

var model = porcupine.Model{
	Init: func() any { return state{} },
	Step: func(before, input, _ any) (bool, any) { return step(before.(state), input.(call)) },
}

// Returns whether the call can have its result in this state, and the next state.
func step(s state, c call) (bool, state) {
	r := c.Result
	switch c.Kind {
	case "increment":
		s.count++
		return r == nil || r.Number == s.count, s
	case "count":
		return r == nil || r.Number == s.count, s
	case "acquire": // Every attempt has a new owner.
		if s.owner != "" {
			return r == nil || !r.Ok, s
		}
		s.owner = c.Owner
		return showsLease(s, r)
	case "extend":
		if s.owner != c.Owner {
			return r == nil || !r.Ok, s
		}
		return showsLease(s, r)
	case "release":
		if s.owner != c.Owner {
			return r == nil || !r.Ok, s
		}
		return r == nil || r.Ok, state{formerToken: max(s.formerToken, s.token)}
	case "read":
		if r != nil && r.Owner != s.owner {
			return false, s
		}
		if s.owner == "" {
			return true, s
		}
		return showsLease(s, r)
	}
	log.Fatalf("unknown kind of call: %q", c.Kind)
	return false, s
}

// A lease keeps its token, which is larger than those of all earlier leases.
func showsLease(s state, r *result) (bool, state) {
	if r == nil || r.Number == 0 {
		return r == nil || r.Ok, s
	}
	if s.token == 0 {
		s.token = r.Number
	}
	return r.Ok && r.Number == s.token && s.token > s.formerToken, s
}
