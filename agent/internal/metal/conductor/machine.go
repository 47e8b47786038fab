package conductor

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/agent/internal/metal/bmc"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// powerPollInterval is the mean time between power readings of an idle machine.
	powerPollInterval = 5 * time.Minute
	// consoleLinger is how long the console is recorded after an operation has booted the machine.
	consoleLinger = 2 * time.Minute
	// refetchDelay is the wait before fetching an order again after the servers refused a report.
	refetchDelay = 5 * time.Second
)

// machine is a machine that is assigned to this conductor. One goroutine executes its operations.
type machine struct {
	c      *Conductor
	ctx    context.Context // cancelled by remove
	remove context.CancelFunc
	// revision is the order's revision, or 0 to have the order sent again.
	revision atomic.Uint64

	mu        sync.Mutex
	order     *berthv1.MachineOrder
	conn      *connection
	interrupt context.CancelFunc // makes the goroutine read the order again
}

// connection is a machine's BMC and serial console. Both are nil if the address is invalid.
type connection struct {
	endpoint bmc.Endpoint
	bmc      BMC
	console  *console
	err      error
}

func (c *connection) close() {
	if c != nil && c.err == nil {
		c.console.close()
		c.bmc.Close()
	}
}

// awaitsPin reports whether the BMC's first certificate has yet to be stored on the servers.
func (c *connection) awaitsPin() bool {
	return c != nil && c.err == nil && c.endpoint.TrustOnFirstUse && c.endpoint.Fingerprint == ""
}

// firstUse returns the certificate that the servers should pin, or nil.
func (c *connection) firstUse() *berthv1.BmcPin {
	if !c.awaitsPin() || c.bmc.Fingerprint() == "" {
		return nil
	}
	return &berthv1.BmcPin{Bmc: c.endpoint.Address, Fingerprint: c.bmc.Fingerprint()}
}

// update stores a new order, and interrupts the work in progress if the order affects that work.
func (m *machine) update(o *berthv1.MachineOrder) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before, after, spec := m.order.GetMachine(), o.GetMachine(), o.GetMachine().GetSpec()
	endpoint := bmc.EndpointOf(spec, o.GetPassword(), m.c.cfg.BMCCA)
	reconnect := m.conn == nil || m.conn.endpoint != endpoint
	if reconnect {
		m.conn = &connection{endpoint: endpoint}
		if m.conn.bmc, m.conn.err = m.c.newBMC(endpoint); m.conn.err == nil {
			m.conn.console = newConsole(m.conn.bmc)
		}
	}
	refetched := m.revision.Swap(after.GetOrderRevision()) == 0
	m.order = o
	if reconnect || refetched || after.GetOperation() == nil || !sameOperation(before, after) {
		m.interrupt()
	}
}

func sameOperation(a, b *berthv1.Machine) bool {
	return a.GetEpoch() == b.GetEpoch() && a.GetOperation().GetId() == b.GetOperation().GetId()
}

func (m *machine) current() (*berthv1.MachineOrder, *connection) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.order, m.conn
}

// termContext returns a context that is cancelled when the term ends or the machine is removed.
func (m *machine) termContext(term context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(term)
	stop := context.AfterFunc(m.ctx, cancel)
	if m.ctx.Err() != nil {
		cancel()
	}
	return ctx, func() { stop(); cancel() }
}

// run executes the machine's operations until the machine is removed. If the lease expires, the
// current operation stays in memory, and continues in the next term if it is still assigned.
func (m *machine) run() {
	var op *operation
	var conn *connection
	defer func() {
		op.close()
		m.c.endpoint.unregister(m)
		conn.close()
	}()
	for term := m.c.lease.wait(m.ctx); term != nil; term = m.c.lease.wait(m.ctx) {
		ctx, cancel := m.termContext(term)
		m.mu.Lock()
		order, latest := m.order, m.conn
		m.interrupt = cancel
		m.mu.Unlock()
		if conn != latest {
			conn.close()
			conn = latest
		}
		if op != nil && !sameOperation(op.machine, order.GetMachine()) {
			op.close()
			op = nil
		}
		if order.GetMachine().GetOperation().GetId() == "" {
			m.c.endpoint.expect(m, order.GetMachine().GetSpec().GetBootMac(), nil)
			m.watchPower(ctx, order.GetMachine(), conn)
		} else {
			if op == nil {
				op = newOperation(m, order)
			}
			op = m.execute(ctx, term, op, conn)
		}
		<-ctx.Done()
		cancel()
	}
}

// execute runs op until it finishes or is interrupted. It returns op, or nil if op is outdated and
// the order must be fetched again.
func (m *machine) execute(ctx, term context.Context, op *operation, conn *connection) *operation {
	if op.reported {
		return op
	}
	if conn.err == nil && op.kind() != berthv1.MachineOperation_verify {
		recordCtx, stop := context.WithCancel(term)
		conn.console.hold(recordCtx)
		defer func() {
			if op.power == berthv1.Machine_on && op.failure == nil {
				conn.console.linger(term, consoleLinger)
			}
			stop()
		}()
	}
	err := op.run(ctx, conn)
	if err == nil || errors.Is(err, errOutdated) {
		op.close()
	}
	if !errors.Is(err, errOutdated) {
		return op
	}
	// A new order is usually in flight. If none arrives, request the current one.
	if delay.Sleep(ctx, refetchDelay) == nil {
		m.revision.Store(0)
	}
	return nil
}

// watchPower reports changes to the power state and the alarms of an idle machine until ctx is cancelled.
func (m *machine) watchPower(ctx context.Context, machine *berthv1.Machine, conn *connection) {
	if conn.err != nil || machine.GetQuarantine() != nil || machine.GetMaintenance() != "" {
		return
	}
	last, alarms := machine.GetPower(), m.newAlarmWatch(machine)
	for now := conn.awaitsPin(); now || delay.Sleep(ctx, alarms.interval()/2+rand.N(alarms.interval())) == nil; now = false {
		state, err := conn.bmc.Power(ctx)
		if problem.Is(err, problem.Denied) {
			return // more logins could lock the account
		}
		power := powerStates[state]
		if changed := power != berthv1.Machine_unknown && power != last; (changed || conn.firstUse() != nil) && m.reportPower(ctx, machine, conn, power) == nil {
			last = power
		}
		alarms.poll(ctx, conn.bmc, power)
	}
}

var powerStates = map[bmc.Power]berthv1.Machine_Power{bmc.On: berthv1.Machine_on, bmc.Off: berthv1.Machine_off}

func (m *machine) reportPower(ctx context.Context, machine *berthv1.Machine, conn *connection, power berthv1.Machine_Power) error {
	_, err := call(ctx, m.c, rpcTimeout, berthv1.ConductorServiceClient.ReportMachine, &berthv1.ReportMachineRequest{
		NodeId: m.c.cfg.NodeID, MachineId: machine.GetId(), Epoch: machine.GetEpoch(), Power: power, FirstUse: conn.firstUse(),
	})
	return err
}
