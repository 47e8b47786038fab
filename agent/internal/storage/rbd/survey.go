package rbd

import (
	"context"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// measure returns an image's usage, and that of its snapshots by name, where "" is the current content.
// Each of those counts only the changes since the previous snapshot.
func (b *Backend) measure(ctx context.Context, img storage.Image) (total storage.Usage, parts map[string]storage.Usage, err error) {
	var du struct {
		Images []struct {
			Snapshot string
			Size     int64 `json:"provisioned_size"`
			Used     int64 `json:"used_size"`
		}
	}
	err = b.query(ctx, &du, "rbd", "du", b.spec(img, ""))
	parts = map[string]storage.Usage{}
	for _, i := range du.Images {
		parts[i.Snapshot] = storage.Usage{Bytes: i.Size, Used: i.Used}
		total.Used += i.Used
	}
	total.Bytes = parts[""].Bytes
	total.Used = min(total.Used, total.Bytes)
	return total, parts, err
}

// Stat implements storage.Backend.
func (b *Backend) Stat(ctx context.Context, img storage.Image) (storage.Usage, error) {
	usage, _, err := b.measure(ctx, img)
	return usage, err
}

// Survey implements storage.Surveyor.
func (b *Backend) Survey(ctx context.Context, img storage.Image) (storage.Survey, error) {
	usage, parts, err := b.measure(ctx, img)
	survey := storage.Survey{Usage: usage, NextSnapshot: parts[""].Used, SharesBlocks: true}
	if err != nil || len(parts) <= 1 {
		return survey, err
	}
	var listed []struct{ Name, Timestamp string }
	err = b.query(ctx, &listed, "rbd", "snap", "ls", b.spec(img, ""))
	for _, s := range listed {
		if berthv1.IsRound(s.Name) {
			continue
		}
		created, _ := time.ParseInLocation(time.ANSIC, s.Timestamp, time.Local) // only for display
		survey.Snapshots = append(survey.Snapshots, storage.StoredSnapshot{Name: s.Name, Usage: parts[s.Name], Created: created})
	}
	return survey, err
}
