package consensus

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestOnlyALostLeaderIsAWarning(t *testing.T) {
	for leader, want := range map[raft.ServerID]bool{"": true, "a": false} {
		if got := isRoutine("heartbeat timeout reached, starting election", []any{"last-leader-id", leader}); got != want {
			t.Errorf("after the leader %q: routine = %t", leader, got)
		}
	}
	if !isRoutine("no known peers, aborting election", nil) || isRoutine("clearing log suffix", nil) {
		t.Error("other records are misclassified")
	}
}

func TestExpectedRaftErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		snapshots := raft.NewInmemSnapshotStore()
		if _, err := snapshots.Create(1, 10, 1, raft.Configuration{}, 1, nil); err != nil {
			t.Fatal(err)
		}
		c := &Consensus{log: &meteredLog{}, conf: Config{Timing: Timing{IO: time.Second}}, stores: &Stores{Snapshots: snapshots}}
		var out bytes.Buffer
		log := filteredRaftLogger(slog.New(slog.NewTextHandler(&out, nil)), c.isExpected)
		check := func(want bool, msg string, args ...any) {
			t.Helper()
			out.Reset()
			if log.Error(msg, args...); strings.Contains(out.String(), "level=ERROR") != want {
				t.Errorf("%s %v: logged %q, want an error: %t", msg, args, &out, want)
			}
		}
		check(false, "failed to decode incoming command", "error", raft.ErrTransportShutdown)
		check(true, "failed to decode incoming command", "error", io.ErrUnexpectedEOF)

		check(false, "failed to get log", "index", uint64(10), "error", raft.ErrLogNotFound)
		check(true, "failed to get log", "index", uint64(11), "error", raft.ErrLogNotFound)
		check(true, "failed to get log", "index", uint64(10), "error", errCorruptEntry)
		check(false, "skipping application of old log", "index", uint64(9))
		check(true, "skipping application of old log", "index", uint64(11))
		for _, msg := range []string{"failed to install snapshot", "failed to send snapshot to"} {
			check(false, msg, "error", &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED})
			check(true, msg, "error", &net.OpError{Op: "write", Err: syscall.ETIMEDOUT})
			check(true, msg, "error", errDamaged)
		}

		const deposed = "peer has newer term, stopping replication"
		check(true, deposed)
		_ = c.transfer(context.Background(), "transferring", nil) // fails, because Raft is not running
		check(false, deposed)
		time.Sleep(c.conf.Timing.IO)
		check(true, deposed)
	})
}

func TestOnlyLastingGossipFailuresAreErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := gossipLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug})))
		check := func(want, line string) {
			t.Helper()
			out.Reset()
			if log.Print("[ERR] memberlist: " + line); !strings.Contains(out.String(), "level="+want) {
				t.Errorf("logged %q, want level %s", &out, want)
			}
		}
		line := func(server string, state int) string {
			return fmt.Sprintf("Conflicting address for %s. Mine: 192.0.2.1:7463 Theirs: 192.0.2.2:7463 Old state: %d", server, state)
		}
		check("ERROR", "Failed to send ping")
		const refused = "Push/Pull with c failed: dial tcp 192.0.2.3:7463: connect: connection refused"
		check("DEBUG", "Failed to send ping: "+net.ErrClosed.Error())
		check("INFO", refused)
		check("INFO", line("a", 1))
		time.Sleep(staleGrace / 2)
		check("INFO", line("a", 0))
		time.Sleep(staleGrace / 2)
		check("ERROR", line("a", 0))
		check("ERROR", refused)
		check("INFO", line("b", 0))
		time.Sleep(time.Hour)
		check("INFO", line("a", 0))
	})
}
