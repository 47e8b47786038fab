package network

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/netns"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// crash closes the hook's file descriptors without any other cleanup, as the kernel would.
func (h *host) crash() {
	h.hook.standby.pipe.Close()
	for _, r := range h.hook.served.Range {
		r.(*resolver).stop()
	}
	h.hook = nil
	h.restart()
}

// The node's only name server is on loopback, so tasks in a namespace cannot query it directly.
func TestOutsideNamesResolveWithoutAgent(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		h.setup(h.task(mode("none")))
		h.setup(h.task(mode("host")))
		h.setup(h.task(mode("bridge"), &berthv1.PortGrant{Port: 25053, To: 53}))
		direct := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return netns.Of("a0").Dial(ctx, network, "127.0.0.11:53")
		}}
		for _, stopAgent := range []func(){h.crash, h.restart, h.crash} {
			for _, task := range h.tasks {
				h.check(h.hook.Recover(h.Context(), task))
				h.want(h.resolve(task, "db www.example"), "192.0.2.10 192.0.2.1")
			}
			stopAgent()
			for _, task := range h.tasks {
				for start := time.Now(); h.resolve(task, "www.example") != "192.0.2.1"; time.Sleep(permitPoll) {
					if time.Since(start) > time.Minute {
						h.Fatalf("allocation %s resolves no outside names", task.ID)
					}
				}
			}
			_, err := direct.LookupHost(h.Context(), "db.default.berth.")
			if e, ok := errors.AsType[*net.DNSError](err); !ok || !e.IsTemporary {
				h.Errorf("got %v, want a temporary failure", err)
			}
		}
	})
}
