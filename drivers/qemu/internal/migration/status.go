package migration

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// Status is the relevant part of the query-migrate response.
type Status struct {
	Status string `json:"status"`
	Reason string `json:"error-desc"`
	RAM    struct {
		Total     uint64 `json:"total"`
		Remaining uint64 `json:"remaining"`
		// Passes counts the iterations over the memory.
		Passes int `json:"dirty-sync-count"`
		// After is the number of bytes sent during post-copy.
		After uint64 `json:"postcopy-bytes"`
	} `json:"ram"`
	// Downtime is in milliseconds, and is set on completion.
	Downtime int64 `json:"downtime"`
	Sockets  []struct {
		Port string `json:"port"`
	} `json:"socket-address"`
}

// Query returns the status of the current or last migration.
func Query(ctx context.Context, mon *qmp.Monitor) (*Status, error) {
	m := &Status{}
	return m, mon.Run(ctx, "query-migrate", nil, m)
}

// failure returns the error of a failed or cancelled migration, and nil otherwise.
func (m *Status) failure() error {
	if !slices.Contains([]string{"failed", "cancelled", "cancelling", "postcopy-paused"}, m.Status) {
		return nil
	}
	if m.Reason == "" {
		m.Reason = "the connection between the two QEMU processes was lost"
	}
	return problem.New(problem.Unavailable, "", "copying the VM's memory failed: %s", m.Reason)
}

// InPostCopy reports whether the VM's memory is split between the two hosts.
func (m *Status) InPostCopy() bool { return m.Status == "postcopy-active" }

// Wait waits until a migration, including one to or from a file, has completed or entered
// post-copy. operation is used in error messages.
func Wait(ctx context.Context, mon *qmp.Monitor, operation string) error {
	return query.Until(ctx, 10*time.Millisecond, func() (bool, error) {
		m, err := Query(ctx, mon)
		if err != nil {
			return false, err
		}
		switch m.Status {
		case "failed", "cancelled", "postcopy-paused":
			reason := cmp.Or(m.Reason, "QEMU reported no reason (is the disk full?)")
			return false, problem.New(problem.Unavailable, "", "%s failed: %s", operation, reason)
		}
		return m.Status == "completed" || m.InPostCopy(), nil
	})
}
