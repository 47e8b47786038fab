// Package query holds the QMP queries and the polling loop that the qemu driver shares with its
// migration and snapshot packages.
package query

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/delay"
)

// BlockNode is the relevant part of a query-named-block-nodes entry.
type BlockNode struct {
	Name  string `json:"node-name"`
	Image struct {
		Snapshots []struct {
			Name string `json:"name"`
			Size uint64 `json:"vm-state-size"`
			// Created is in Unix seconds.
			Created int64 `json:"date-sec"`
		} `json:"snapshots"`
	} `json:"image"`
}

// BlockNodes returns all named block nodes.
func BlockNodes(ctx context.Context, mon *qmp.Monitor) (nodes []BlockNode, err error) {
	err = mon.Run(ctx, "query-named-block-nodes", map[string]bool{"flat": true}, &nodes)
	return nodes, err
}

// Job is an entry of the query-jobs response.
type Job struct {
	ID      string `json:"id"`
	Status  string `json:"status"`
	Error   string `json:"error"`
	Current uint64 `json:"current-progress"`
	Total   uint64 `json:"total-progress"`
}

// Concluded reports whether the job has finished, successfully or not.
func (j *Job) Concluded() bool { return j.Status == "concluded" }

// Jobs returns the jobs whose IDs start with prefix.
func Jobs(ctx context.Context, mon *qmp.Monitor, prefix string) ([]Job, error) {
	var jobs []Job
	err := mon.Run(ctx, "query-jobs", nil, &jobs)
	return slices.DeleteFunc(jobs, func(j Job) bool { return !strings.HasPrefix(j.ID, prefix) }), err
}

// Until polls cond until it returns true or an error. The interval doubles from 1 ms to maxWait.
func Until(ctx context.Context, maxWait time.Duration, cond func() (bool, error)) error {
	backoff := delay.Doubling(time.Millisecond, maxWait)
	for {
		if ok, err := cond(); ok || err != nil {
			return err
		}
		if delay.Sleep(ctx, backoff.NextBackOff()) != nil {
			return ctx.Err()
		}
	}
}
