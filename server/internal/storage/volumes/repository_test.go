package volumes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// doneStream is an agent that reports success after a second.
type doneStream struct{ Stream }

func (doneStream) Close() error { return nil }

func (doneStream) Recv() (*berthv1.StreamFrame, error) {
	time.Sleep(time.Second)
	return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Done{Done: true}}, nil
}

// Of several concurrent first backups, one creates the repository. A failure affects only its own node.
func TestCreateRepositoryOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var orders atomic.Int32
		unreachable := errors.New("unreachable")
		m := New(Config{Open: func(_ context.Context, node string, _ *berthv1.StreamOrder) (Stream, error) {
			if node == "broken" {
				return nil, unreachable
			}
			orders.Add(1)
			return doneStream{}, nil
		}})
		create := func(node, location string) error {
			return m.createRepository(t.Context(), node, "default", &berthv1.BackupAccess{Target: &berthv1.BackupTarget{Location: location}})
		}
		const s3 = "s3:https://s3.example/berth"
		if err := create("broken", s3); !errors.Is(err, unreachable) {
			t.Errorf("a broken node: %v", err)
		}
		var wg sync.WaitGroup
		for node, location := range map[string]string{"n1": s3, "n2": s3, "n3": s3 + "/"} {
			wg.Go(func() {
				if err := create(node, location); err != nil {
					t.Error(err)
				}
			})
		}
		if wg.Wait(); orders.Load() != 1 {
			t.Errorf("sent %d orders, want 1", orders.Load())
		}
	})
}
