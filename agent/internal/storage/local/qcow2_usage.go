package local

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
)

// QEMU reports neither the size nor the allocated space of a snapshot, so a file records them. Like a raw copy, a
// snapshot counts with all its data, including that in the base.

// measureTimeout limits the reading of an image's tables.
const measureTimeout = 5 * time.Second

func (q *qcow2) usagePath(name string) string {
	return filepath.Join(q.dir, snapshotsDir, name+".json")
}

// usageAt returns the recorded usage of a snapshot, or else the image's, which is an upper bound.
func (q *qcow2) usageAt(name string) (usage storage.Usage) {
	if text, err := os.ReadFile(q.usagePath(name)); err != nil || json.Unmarshal(text, &usage) != nil {
		return q.usage
	}
	return usage
}

// recordUsage records the usage of a snapshot, unless that has been done.
func (q *qcow2) recordUsage(ctx context.Context, s storage.Snapshot) error {
	if _, err := os.Stat(q.usagePath(s.Name)); err == nil {
		return nil
	}
	if err := atomicfile.MkdirAll(filepath.Join(q.dir, snapshotsDir), 0o700); err != nil {
		return err
	}
	text, _ := json.Marshal(q.measure(ctx, s)) // only numbers
	return atomicfile.Write(q.usagePath(s.Name), text, 0o600, atomicfile.SyncDir)
}

// measure returns the usage of a snapshot or of the current content, without the data that only other snapshots hold. It
// returns the upper bound if that takes too long, or fails because a VM is changing the tables.
func (q *qcow2) measure(ctx context.Context, s storage.Snapshot) storage.Usage {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	args := []string{"measure", "--force-share", "--output=json", "-O", "qcow2"}
	if s.Name != "" {
		args = append(args, "-l", "snapshot.name="+s.Tag())
	}
	var sizes struct {
		Required int64 `json:"required"`
		Full     int64 `json:"fully-allocated"`
	}
	out, err := storage.Run(ctx, "qemu-img", append(args, q.operand(concurrent))...)
	if err != nil || json.Unmarshal(out, &sizes) != nil {
		return q.usage
	}
	metadata := sizes.Full - q.usage.Bytes
	return storage.Usage{Bytes: q.usage.Bytes, Used: max(sizes.Required-metadata, 0)}
}

func (q *qcow2) survey(ctx context.Context) storage.Survey {
	survey := storage.Survey{Usage: q.usage, Snapshots: q.snapshots, SharesBlocks: true}
	if len(q.snapshots) > 0 {
		survey.Usage = q.measure(ctx, storage.Snapshot{})
	}
	survey.NextSnapshot = survey.Used
	// A guest can zero clusters without freeing them. They are not measured, but snapshots hold them.
	excess := q.fileBytes - q.usage.Bytes
	for _, s := range survey.Snapshots {
		excess -= s.Used
	}
	for i := 0; i < len(survey.Snapshots) && excess > 0; i++ {
		s := &survey.Snapshots[i]
		added := min(excess, s.Bytes-s.Used)
		s.Used, excess = s.Used+added, excess-added
	}
	return survey
}
