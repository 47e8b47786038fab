package network

import (
	"context"
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// crash closes the hook's file descriptors without any other cleanup, as the kernel would.
func (h *host) crash() {
	h.hook.standby.pipe.Close()
	h.hook.ports.releaseAll()
	for _, r := range h.hook.served.Range {
		r.(*resolver).stop()
	}
	for id := range h.hook.tenant.allocs.Range {
		h.hook.tenant.forget(id.(string))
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

func TestSavedNamesResolveWithoutAgent(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		dir := h.TempDir()
		h.standby = StandbyConfig{Dir: dir, NamesFile: dir + "/names", Address: "127.0.0.1:7464"}
		db := &berthv1.Known{Topic: berthv1.ServiceTopic("default", "db"), Instances: []*berthv1.ServiceInstance{{Address: "192.0.2.50", Ready: true}}}
		saved, err := proto.Marshal(&berthv1.Known{Topic: berthv1.ZoneTopic(), Zone: []*berthv1.Known{db}})
		h.check(errors.Join(err, os.WriteFile(h.standby.NamesFile, saved, 0o600)))
		h.restart()
		task := h.task(mode("bridge"))
		task.Group.Services = []*berthv1.Service{{Name: "web"}}
		h.setup(task)
		h.restart()
		h.want(h.resolve(task, "db web"), "192.0.2.50 10.212.0.2") // immediately

		h.teardown(task)
		process := h.task(nil) // uses the node's address
		process.Driver.Capabilities = []drivers.Capability{drivers.CapNetwork}
		h.setup(process)
		h.crash()
		node := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, h.standby.Address)
		}}
		for start := time.Now(); ; time.Sleep(permitPoll) {
			if found, err := node.LookupHost(h.Context(), "db.default.berth."); err == nil {
				h.want(found[0], "192.0.2.50")
				break
			} else if time.Since(start) > time.Minute {
				h.Fatal(err)
			}
		}
		h.hook.TakeOverNodeDNS()
		h.serve("", h.standby.Address)
	})
}
