package agent_test

import (
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/agent/internal/core/store"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOnlyWholeResourceUpdatesAreStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "s1")
		defer c.stop()
		h := newHost(t, c, "s1")
		h.start()
		send := func(name string, complete, more bool) {
			time.Sleep(10 * time.Second)
			c.mu.Lock()
			defer c.mu.Unlock()
			c.broadcast(&berthv1.ServerMessage{Body: &berthv1.ServerMessage_Resources{Resources: &berthv1.ResourceUpdate{
				Complete: complete, More: more, Resources: []*berthv1.Resource{{Kind: "widget", Name: name}},
			}}})
		}
		send("early", false, false) // closes the session
		send("a", true, true)
		send("b", true, false)
		send("c", false, false)
		send("unfinished", true, true)
		synctest.Wait()
		h.end()

		s, err := store.Open(filepath.Join(h.dir, "agent"), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		stored, known, err := s.Resources()
		names := ""
		for _, r := range stored {
			names += r.GetName()
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if err != nil || !known || names != "abc" || len(c.hellos) != 2 {
			t.Errorf("stored %q after %d sessions, want abc after 2 (known %t, error %v)", names, len(c.hellos), known, err)
		}
	})
}
