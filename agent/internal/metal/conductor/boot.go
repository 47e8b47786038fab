package conductor

import (
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/metal/netboot"
	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/wake"
)

// boot is one netboot of a machine. The netboot gate and the endpoint record the machine's
// progress in it. The operation reads that progress and sets the order for the ramdisk.
type boot struct {
	id      string
	changed chan struct{}
	// settled is closed once the servers have recorded the operation's result.
	settled chan struct{}

	mu sync.Mutex
	bootState
}

type bootState struct {
	// stage and offer describe the progress of the netboot. refused is set if the netboot cannot
	// succeed.
	stage   netboot.Stage
	offer   string
	refused error

	// token is the hash of the only token that the ramdisk may use; "" before the first hello.
	token string
	hello *order.Hello
	// address is the machine's IP address, and server is the conductor's IP address on that
	// network.
	address, server netip.Addr
	report          order.Report
	lastContact     time.Time
	// caller is the address from which the installed OS phoned home.
	caller netip.Addr

	order *order.Order
	image http.Handler
}

func newBoot(id, token string) *boot {
	return &boot{id: id, changed: make(chan struct{}, 1), settled: make(chan struct{}), bootState: bootState{token: token}}
}

func (b *boot) snapshot() bootState {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bootState
}

// update changes the state and wakes the operation.
func (b *boot) update(change func(*bootState)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change(&b.bootState)
	wake.Signal(b.changed)
}

func (b *boot) observe(e netboot.Event) {
	b.update(func(s *bootState) {
		if s.stage = max(s.stage, e.Stage); e.Stage == netboot.Offered && s.offer == "" {
			s.offer = e.Detail
		}
		if e.Err != nil {
			s.refused = e.Err
		}
	})
}
