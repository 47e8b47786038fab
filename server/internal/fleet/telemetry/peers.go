package telemetry

import (
	"bytes"
	"context"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// pageBytes limits a response to a peer.
	pageBytes   = 1 << 20
	pageTimeout = 20 * time.Second
)

// cursors is the table of the time up to which each peer's archive has been copied, by server ID.
var cursors = []byte("cursors")

var errNotOpen = problem.New(problem.Unavailable, "", "the usage history is not open")

// Behind returns a channel that signals that the other servers may have steps which the archive lacks.
func (s *Store) Behind() <-chan struct{} { return s.behind }

// Pull copies the steps that a peer has added since the last pull. Of two versions of a step, the one with more
// measurements wins, so that servers converge in any order and nothing is counted twice.
func (s *Store) Pull(ctx context.Context, peerID string, peer berthv1.UsagePeerServiceClient) error {
	s.writer <- struct{}{}
	defer func() { <-s.writer }()
	if s.archive == nil || s.archive.foreign() {
		return errNotOpen
	}
	var cursor time.Time
	err := s.archive.view(func(tx *bbolt.Tx) {
		if table := tx.Bucket(cursors); table != nil {
			_ = cursor.UnmarshalBinary(table.Get([]byte(peerID))) // without a cursor, everything is copied
		}
	})
	// A report can add to the steps of the period before it.
	q := &berthv1.ReadUsageStepsRequest{Since: timestamppb.New(time.Unix(max(cursor.Add(-maxPeriod).Unix(), 0), 0))}
	for more := true; more && err == nil; {
		call, cancel := context.WithTimeout(ctx, pageTimeout)
		page, callErr := peer.ReadUsageSteps(call, q)
		cancel()
		if callErr != nil {
			return callErr
		} else if len(page.GetSteps()) == 0 {
			return nil
		}
		q.FromKey, more = page.GetNextKey(), len(page.GetNextKey()) > 0
		err = s.archive.update(time.Now(), func(tx *bbolt.Tx) (err error) {
			if cursor, err = merge(tx, page.GetSteps(), cursor); err != nil || more {
				return err
			}
			table, err := tx.CreateBucketIfNotExists(cursors)
			if err != nil {
				return err
			}
			value, _ := cursor.UTC().MarshalBinary() // it fails only for an odd time zone
			return table.Put([]byte(peerID), value)
		})
	}
	return err
}

// merge stores a peer's steps, and advances the cursor to the newest that is not in the future.
func merge(tx *bbolt.Tx, steps []*berthv1.UsageStep, cursor time.Time) (time.Time, error) {
	now := time.Now()
	for _, step := range steps {
		key, b := step.GetKey(), decodeStep(step.GetValue())
		if len(key) <= keyPrefix || len(key) > bbolt.MaxKeySize || int(key[0]) >= len(tiers) {
			continue
		}
		if start := startOf(key); start.After(cursor) && !start.After(now) {
			cursor = start
		}
		if b.sums[sumReporters] > getStep(tx, key).sums[sumReporters] {
			if err := putStep(tx, key, b); err != nil {
				return cursor, err
			}
		}
	}
	return cursor, nil
}

// PeerService serves a store's archive to the other servers.
type PeerService struct {
	berthv1.UnimplementedUsagePeerServiceServer
	Store *Store
}

// ReadUsageSteps implements berthv1.UsagePeerServiceServer.
func (p PeerService) ReadUsageSteps(_ context.Context, q *berthv1.ReadUsageStepsRequest) (*berthv1.ReadUsageStepsResponse, error) {
	p.Store.archiveMu.RLock()
	defer p.Store.archiveMu.RUnlock()
	if p.Store.archive == nil {
		return nil, errNotOpen
	}
	page, size := &berthv1.ReadUsageStepsResponse{}, 0
	err := p.Store.archive.view(func(tx *bbolt.Tx) {
		for t := 0; t < len(tiers) && page.NextKey == nil; t++ {
			from := stepKey(t, q.GetSince().AsTime(), "")
			if resume := q.GetFromKey(); bytes.Compare(resume, from) > 0 {
				if from = resume; int(resume[0]) != t {
					continue
				}
			}
			scan(tx, from, func(key, value []byte) bool {
				if size += len(key) + len(value); size > pageBytes {
					page.NextKey = bytes.Clone(key)
					return false
				}
				page.Steps = append(page.Steps, &berthv1.UsageStep{Key: bytes.Clone(key), Value: bytes.Clone(value)})
				return true
			})
		}
	})
	return page, err
}
