package fencepost

import (
	"slices"
	"time"
)

// A Stage is a step in the life of a call.
type Stage string

// Each StageWait ends with exactly one StageAcquire or StageFail. Each StageAcquire is followed by
// at most one StageLose, and by one StageRelease when the last holder has left. A call that joins
// its caller's lease has no stages of its own.
const (
	StageWait    Stage = "wait"
	StageAcquire Stage = "acquire"
	StageFail    Stage = "fail"
	StageExtend  Stage = "extend"
	StageLose    Stage = "lose"
	StageRelease Stage = "release"
)

// An Event tells [Locks.OnEvent] that a call has reached a stage.
type Event struct {
	Stage Stage
	Names []string
	// Owner is the same in all events of a call, and in no others.
	Owner string
	// Token is that of the first lock, or 0 without a lease.
	Token int64
	// Elapsed is the length of the wait for StageAcquire and StageFail, and later the lease's age.
	Elapsed time.Duration
	// Err is the reason for StageFail and StageLose.
	Err error
}

func (c *call) report(stage Stage, err error) {
	if c.locks.OnEvent == nil {
		return
	}
	event := Event{Stage: stage, Names: slices.Clone(c.names), Owner: c.owner, Err: err}
	since := c.beganAt
	if stage != StageWait && stage != StageFail {
		event.Token = c.tokens[0]
		if stage != StageAcquire {
			since = c.grantedAt
		}
	}
	event.Elapsed = now().Sub(since)
	c.locks.OnEvent(c.values, event)
}

// reportLoss reports a loss once, although the extending goroutine and the caller both notice it.
func (c *call) reportLoss(loss error) {
	if loss != nil && !c.isLossReported.Swap(true) {
		c.report(StageLose, loss)
	}
}
