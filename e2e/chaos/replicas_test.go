package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protodelim"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

// commonState waits until all servers are at the same revision, and returns their state. Different
// states at one revision fail the test immediately, because a later write could hide the difference.
func (c *cluster) commonState() *inspect.View {
	views := make([]*inspect.View, len(c.servers))
	// Shortly after a snapshot is saved, the history's record of that adds a log entry. The servers are
	// therefore asked together, once they have applied the entries of the previous attempt.
	var settled uint64
	c.eventually("the same revision on all servers", func() error {
		applied, err := c.commonIndex(settled)
		if err != nil {
			return err
		}
		errs := make([]error, len(c.servers))
		var fetches sync.WaitGroup
		for i, s := range c.servers {
			fetches.Go(func() {
				views[i], errs[i] = fetchState(c.t.Context(), c.conns[s.ip], filepath.Join(c.logs, s.name+".snap"))
			})
		}
		fetches.Wait()
		settled = applied
		for _, err := range errs {
			if err == nil {
				settled++
			}
		}
		for i, s := range c.servers {
			if errs[i] != nil {
				return fmt.Errorf("%s: %w", s.name, errs[i])
			}
			if views[i].Revision() != views[0].Revision() {
				return fmt.Errorf("%s is at revision %d, %s at %d", s.name, views[i].Revision(), c.servers[0].name, views[0].Revision())
			}
		}
		return nil
	})
	for i, view := range views {
		if !bytes.Equal(view.Hash(), views[0].Hash()) {
			c.t.Errorf("%s (+) differs from %s (-) at revision %d; snapshots are in %s:\n%s", c.servers[i].name, c.servers[0].name,
				view.Revision(), c.logs, strings.Join(differingRecords(c.t, views[0], view), "\n"))
		}
	}
	return views[0]
}

// commonIndex returns the log index that all servers have applied. It fails if they differ, or are below least.
func (c *cluster) commonIndex(least uint64) (uint64, error) {
	var applied []uint64
	for _, s := range c.servers {
		resp, err := berthv1.NewOperatorServiceClient(c.conns[s.ip]).GetRaft(c.t.Context(), &berthv1.GetRaftRequest{Stale: true})
		if err != nil {
			return 0, fmt.Errorf("%s: %w", s.name, err)
		}
		applied = append(applied, resp.GetApplied())
	}
	if slices.Min(applied) < max(least, slices.Max(applied)) {
		return 0, fmt.Errorf("the servers have applied the indexes %v; want equal ones of at least %d", applied, least)
	}
	return applied[0], nil
}

// fetchState saves a server's own snapshot to path and returns its state.
func fetchState(ctx context.Context, conn *grpc.ClientConn, path string) (*inspect.View, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	var file, content bytes.Buffer
	stream, err := berthv1.NewOperatorServiceClient(conn).SaveSnapshot(ctx, &berthv1.SaveSnapshotRequest{Stale: true})
	for err == nil {
		var chunk *berthv1.SnapshotChunk
		chunk, err = stream.Recv()
		file.Write(chunk.GetData())
	}
	if !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err := os.WriteFile(path, file.Bytes(), 0o600); err != nil {
		return nil, err
	}
	if _, err := inspect.ReadSnapshot(&file, &content); err != nil {
		return nil, err
	}
	restored, err := inspect.ReadState(&content)
	if err != nil {
		return nil, err
	}
	return restored.View(), nil
}

// differingRecords returns the snapshot records that only a has (-) and that only b has (+).
func differingRecords(t *testing.T, a, b *inspect.View) (lines []string) {
	inA, inB := records(t, a), records(t, b)
	for record := range inA {
		if !inB[record] {
			lines = append(lines, "- "+record)
		}
		delete(inB, record)
	}
	for record := range inB {
		lines = append(lines, "+ "+record)
	}
	slices.SortFunc(lines, func(x, y string) int { return strings.Compare(x[1:], y[1:]) })
	return lines
}

func records(t *testing.T, view *inspect.View) map[string]bool {
	var content bytes.Buffer
	must(t, view.Write(&content))
	set := map[string]bool{}
	for {
		record := &berthv1.SnapshotRecord{}
		must(t, protodelim.UnmarshalFrom(&content, record))
		if record.GetEnd() != nil {
			return set
		}
		set[record.String()] = true
	}
}

func TestDifferingRecords(t *testing.T) {
	view := func(id string) *inspect.View {
		store := inspect.NewStore()
		store.Update(1, time.Time{}, func(tx *inspect.Tx) {
			tx.PutNode(&berthv1.Node{Id: "shared"})
			tx.PutNode(&berthv1.Node{Id: id})
		})
		return store.View()
	}
	got := differingRecords(t, view("a"), view("b"))
	if want := []string{`- node:{id:"a"}`, `+ node:{id:"b"}`}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
