package conductor

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/metal/bmc"
	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const bmcPassword = "bmc-password"

// hardware is a simulated machine. Its firmware tries an inserted CD or else the network first, unless
// told to boot the disk.
type hardware struct {
	w                   *world
	id, mac, bmcAddress string

	mu sync.Mutex
	hardwareState
}

type hardwareState struct {
	// cut ends whatever runs; nil while the machine is off.
	cut             context.CancelFunc
	device, address string
	// running is "firmware", "ramdisk", "shell", "installer" or "system".
	running string
	console io.Writer
	// netboots counts kernels loaded from the network, downloads the image chunks fetched, and writes all changes to disks.
	netboots, downloads, writes int
	// content is what each disk holds: "old", "erased", "partial" or "installed".
	content     map[order.DiskID]string
	chunks      map[int64]bool
	configDrive []byte
	// media is the URL of the virtual CD.
	media string

	// Faults of the machine.
	arm, unplugged, skipsKernel, panics, mute, hangs, ignoresButton bool
	uuid                                                            string
	lateDisk                                                        bool
	overheats                                                       bool
	orderError                                                      *order.Result

	// Faults of the BMC. claims overrides the reported power state.
	claims                                                         bmc.Power
	dead, loseReply, ignoresPower, ignoresBoot, forgetsBoot, flaps bool
	refusesMedia                                                   bool
}

// newHardware adds a machine that runs an old system.
func (w *world) newHardware(n int) *hardware {
	h := &hardware{w: w, id: fmt.Sprint("m", n), mac: fmt.Sprintf("52:54:00:00:%02x:%02x", n>>8, n&255), bmcAddress: fmt.Sprint("fake://", n)}
	h.hardwareState = hardwareState{
		cut: func() {}, running: "system", uuid: h.id, console: io.Discard, chunks: map[int64]bool{},
		content: map[order.DiskID]string{diskID(rootDisk): "old", diskID(scratchDisk): "old", diskID(dataDisk): "old"},
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hosts[h.bmcAddress] = h
	return h
}

func (h *hardware) set(change func(*hardwareState)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	change(&h.hardwareState)
}

func (h *hardware) get() hardwareState {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.hardwareState
}

func (h *hardware) holds(d *berthv1.MachineDisk) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.content[diskID(d)]
}

func (h *hardware) Powered() bool { return h.get().cut != nil }

func (h *hardware) PowerOn(device string) error {
	h.set(func(s *hardwareState) {
		if s.cut == nil {
			var ctx context.Context
			ctx, s.cut = context.WithCancel(h.w.ctx)
			s.running = "firmware"
			h.w.wg.Go(func() { (&session{hardware: h, ctx: ctx}).boot(device) })
		}
	})
	return nil
}

func (h *hardware) PowerOff(graceful bool) error {
	h.set(func(s *hardwareState) {
		if s.cut != nil && !(graceful && s.ignoresButton) {
			s.cut()
			s.cut, s.running = nil, ""
		}
	})
	return nil
}

func (h *hardware) netboot() {
	h.PowerOff(false)
	h.PowerOn("pxe")
}

// fakeBMC is one conductor's connection to a machine. It fails the test if that conductor acts
// on a machine that the servers have given to another.
type fakeBMC struct {
	p        *process
	h        *hardware
	password string
}

func (b *fakeBMC) request(ctx context.Context, acts bool, do func(hardwareState)) error {
	if err := delay.Sleep(ctx, 100*time.Millisecond); err != nil {
		return err
	}
	s := b.h.get()
	if !s.dead && !b.p.dead.Load() {
		if b.password != bmcPassword {
			return problem.New(problem.Denied, "", "the user name or password was rejected").WithRemedy("enroll the machine again")
		}
		if acts && b.p.w.servers.get(b.h.id).holder != b.p.instanceID {
			b.p.w.t.Errorf("%s acts on a machine that it does not hold", b.p.cfg.NodeID)
		}
		if do(s); !acts || !s.loseReply {
			return nil
		}
		b.h.set(func(s *hardwareState) { s.loseReply = false })
	}
	_ = delay.Sleep(ctx, 5*time.Second)
	return problem.New(problem.Unavailable, "", "BMC does not respond").WithRemedy("reset the BMC")
}

func (b *fakeBMC) Power(ctx context.Context) (state bmc.Power, err error) {
	err = b.request(ctx, false, func(s hardwareState) {
		if state = s.claims; state == "" {
			state = map[bool]bmc.Power{true: bmc.On, false: bmc.Off}[s.cut != nil]
		}
		if s.flaps {
			b.h.PowerOn("disk")
		}
	})
	return state, err
}

func (b *fakeBMC) SetPower(ctx context.Context, action bmc.Action) error {
	return b.request(ctx, true, func(s hardwareState) {
		switch {
		case s.ignoresPower && s.claims != "": // pretends to obey
			b.h.set(func(s *hardwareState) {
				s.claims = map[bool]bmc.Power{true: bmc.On, false: bmc.Off}[action == bmc.PowerOn]
			})
		case s.ignoresPower:
		case action == bmc.PowerOn:
			b.h.PowerOn(s.device)
		default:
			b.h.PowerOff(action == bmc.Shutdown)
		}
	})
}

func (b *fakeBMC) SetBoot(ctx context.Context, boot bmc.Boot) (readBack bmc.Device, err error) {
	err = b.request(ctx, true, func(s hardwareState) {
		if readBack = boot.Device; s.forgetsBoot {
			readBack = bmc.NoOverride
		} else if !s.ignoresBoot {
			b.h.set(func(s *hardwareState) { s.device = string(boot.Device) })
		}
	})
	return readBack, err
}

func (b *fakeBMC) Info(ctx context.Context) (bmc.Info, error) {
	return bmc.Info{Vendor: "Fake\x1b[2J"}, b.request(ctx, false, func(hardwareState) {})
}

func (b *fakeBMC) Sensors(ctx context.Context) ([]bmc.Sensor, error) {
	if b.h.get().overheats {
		return []bmc.Sensor{{Name: "CPU", Value: new(99.0), Unit: "C", Status: "critical"}}, nil
	}
	return []bmc.Sensor{{Name: "Inlet", Value: new(23.0), Status: "ok"}, {Name: "Fan", Status: "unknown"}}, b.request(ctx, false, func(hardwareState) {})
}

func (b *fakeBMC) Watts(context.Context) (*float64, error) { return nil, nil }

func (b *fakeBMC) Events(context.Context) ([]bmc.Event, error) {
	return nil, problem.New(problem.Unsupported, "", "no event log")
}

// Console echoes its input.
func (b *fakeBMC) Console(ctx context.Context, in io.Reader, out io.Writer) error {
	if err := b.request(ctx, true, func(hardwareState) { b.h.set(func(s *hardwareState) { s.console = out }) }); err != nil {
		return err
	}
	_, err := io.Copy(out, in)
	return err
}

func (b *fakeBMC) Close() {}
