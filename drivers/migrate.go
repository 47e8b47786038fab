package drivers

import (
	"context"
	"time"
)

// Migrator is the interface of CapMigrate. It live-migrates a task to another host.
//
//	source:      Describe -> Send ---------------------> Remove
//	                           \-> error: keeps running   \-> or Recover: resumes
//	destination:          Receive ---------------------> Start
//	                           \-> Remove
//
// After Send the task is paused and both hosts hold its complete state. The exception is
// post-copy, if the config allows it: the destination then fetches the remainder until Remove
// returns on the source. The caller decides exactly once which side continues. Start on the
// destination is followed by Remove on the source; Recover on the source is followed by Remove on
// the destination. If the agent crashes before the decision, the task stays on the source, where
// the restarted agent calls Recover.
type Migrator interface {
	// Describe returns the data that the destination's driver needs. Unsupported means that the
	// task cannot migrate, and Conflict that it cannot migrate now.
	Describe(ctx context.Context, id string) ([]byte, error)
	// Receive replaces Prepare for an incoming task and returns an offer that tells the source how
	// to connect. A repeated call starts over. Start then resumes the task, or boots it from its
	// disks if the received state has been lost.
	Receive(ctx context.Context, t *Task, req *ReceiveRequest) (offer []byte, err error)
	// Send copies the running task to the offer's destination and returns once the task is paused
	// and can resume there. After an error or cancellation the task keeps running on the source.
	Send(ctx context.Context, id string, offer []byte, onProgress func(MoveProgress)) error
}

// ReceiveRequest describes an incoming task.
type ReceiveRequest struct {
	// Description is the result of Describe.
	Description []byte
	// Address is an IP address of this host that the source can connect to.
	Address string
}

// MoveProgress is the progress of a migration.
type MoveProgress struct {
	// Phase is "disks", "memory" or "switching".
	Phase string
	// TotalBytes is the size of the disks and memory. SentBytes is the part that is up to date on
	// the destination; it can decrease when the task writes.
	TotalBytes, SentBytes uint64
	// StillSince is when the task was paused; zero while it runs.
	StillSince time.Time
}
