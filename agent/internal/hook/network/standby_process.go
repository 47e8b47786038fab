package network

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/berthd/berth/agent/dns"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	standbyName = "berth-dns"
	permitPoll  = 50 * time.Millisecond
)

// Any binary that imports the package becomes the standby process when executed as standbyName.
// It reads updates until the agent's end of the pipe closes, then serves until no permit is left.
func init() {
	if len(os.Args) != 1 || os.Args[0] != standbyName {
		return
	}
	_ = os.WriteFile("/proc/self/comm", []byte(standbyName), 0)
	allocs := map[string]standbyUpdate{}
	for updates := json.NewDecoder(os.Stdin); ; {
		var u standbyUpdate
		if updates.Decode(&u) != nil {
			break
		}
		allocs[u.Alloc] = u
		if u.Permit == "" {
			delete(allocs, u.Alloc)
		}
	}
	names := dns.New(dns.Config{Catalog: noCatalog{}, Log: slog.New(slog.DiscardHandler)})
	var wg sync.WaitGroup
	for _, u := range allocs {
		wg.Go(func() { serveWhilePermitted(u, names) })
	}
	wg.Wait()
	os.Exit(0)
}

func serveWhilePermitted(u standbyUpdate, names *dns.Server) {
	permit, err := os.Open(u.Permit)
	if err != nil {
		return
	}
	defer permit.Close()
	var stop func()
	for locked := tryLock(permit); locked; time.Sleep(permitPoll) {
		if _, err := os.Stat(u.Permit); err != nil {
			break
		}
		if stop == nil {
			stop, _ = u.Endpoint.listen(names) // retry on failure: an exiting agent may still hold the address
		}
	}
	if stop != nil {
		stop()
	}
}

// noCatalog makes queries for the zone "berth." fail with SERVFAIL, which clients treat as
// temporary.
type noCatalog struct{}

// Lookup implements dns.Catalog.
func (noCatalog) Lookup(context.Context, *berthv1.Topic) (*berthv1.Known, error) {
	return nil, errors.New("the agent is not running")
}
