package ovndb

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const creating = "creating the databases"

// pass is one reconciliation of the database clusters.
type pass struct {
	*leader
	// status is the next status, and sent the stored one, which is what servers act on.
	status, sent *berthv1.OVNStatus
	servers      []*candidate
	// settling is set if a change is in progress.
	settling bool
}

// candidate is a server that should hold the databases.
type candidate struct {
	Server
	address string
	state   *berthv1.SyncOVNResponse // nil if the server did not answer
}

func (c *candidate) has(db database) bool {
	_, ok := c.state.GetConnected()[db.name]
	return ok
}

func (c *candidate) connected(db database) bool { return c.state.GetConnected()[db.name] }
func (c *candidate) serving() bool              { return c.connected(northbound) && c.connected(southbound) }

// poll sends the status to all servers and collects their state.
func (l *leader) poll(ctx context.Context, status *berthv1.OVNStatus) (*pass, error) {
	servers, err := l.cfg.Cluster.Servers()
	if err != nil {
		return nil, err
	}
	status.Problems = nil
	p := &pass{leader: l, status: status, sent: proto.CloneOf(status)}
	status.Problems = map[string]string{}
	// Servers that share an address would compete for the ports, so a member keeps its address.
	slices.SortFunc(servers, func(a, b Server) int {
		return cmp.Or(cmp.Compare(status.GetMembers()[b.ID], status.GetMembers()[a.ID]), cmp.Compare(a.ID, b.ID))
	})
	var wg sync.WaitGroup
	var mu sync.Mutex
	for _, server := range servers {
		c := &candidate{Server: server, address: cmp.Or(resolve(ctx, server.Host), status.GetMembers()[server.ID])}
		if c.address == "" {
			continue
		}
		if p.find(func(o *candidate) bool { return o.address == c.address }) == nil {
			p.servers = append(p.servers, c) // the others are polled too, because they need certificates
		}
		wg.Go(func() {
			state, err := (*berthv1.SyncOVNResponse)(nil), context.DeadlineExceeded
			if c.Alive {
				state, err = p.send(ctx, c, &berthv1.SyncOVNRequest{})
			}
			mu.Lock()
			defer mu.Unlock()
			if c.state = state; err != nil {
				status.Problems[c.Name] = "the server does not answer"
			} else if state.GetProblem() != "" {
				status.Problems[c.Name] = fmt.Sprintf("%.500s", state.GetProblem())
			}
		})
	}
	wg.Wait()
	return p, ctx.Err()
}

// resolve returns an IP address of a host, or "".
func resolve(ctx context.Context, host string) string {
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return ""
	}
	return slices.MinFunc(ips, func(a, b netip.Addr) int { return a.Unmap().Compare(b.Unmap()) }).Unmap().String()
}

func (p *pass) send(ctx context.Context, c *candidate, q *berthv1.SyncOVNRequest) (*berthv1.SyncOVNResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	q.Status, q.Address = p.sent, c.address
	return p.cfg.Cluster.SyncOVN(ctx, c.ID, q)
}

// do sends an action, and reports whether it succeeded.
func (p *pass) do(ctx context.Context, c *candidate, q *berthv1.SyncOVNRequest) bool {
	state, err := p.send(ctx, c, q)
	if err != nil {
		p.status.Problems[c.Name] = fmt.Sprintf("%.500s", problem.From(err))
		return false
	}
	c.state, p.settling = state, true
	return true
}

func (p *pass) find(match func(*candidate) bool) *candidate {
	if i := slices.IndexFunc(p.servers, match); i >= 0 {
		return p.servers[i]
	}
	return nil
}

// reconcile takes the next step, and returns why the databases are not ready, or "".
func (p *pass) reconcile(ctx context.Context) (reason string) {
	if len(p.status.GetMembers()) == 0 {
		return p.explain(p.found(ctx))
	}
	for _, db := range databases {
		if p.find(func(c *candidate) bool { return c.connected(db) }) != nil {
			continue
		}
		// A member that is alive but too busy to answer may be the leader.
		known := p.find(func(c *candidate) bool { return c.Alive && c.state == nil && p.status.GetMembers()[c.ID] != "" }) == nil
		if known && p.lasted(grace, "no leader", db.name) || p.lasted(20*grace, "no answer", db.name) || p.lostQuorum(db) {
			p.cfg.Log.Warn("an OVN database has lost its quorum; creating both again", "database", db.name)
			newEpoch(p.status)
			p.settling = true
			return creating
		}
		p.settling = len(p.status.GetSouthbound()) == 0
		reason = "the " + db.name + " database has no leader"
	}
	if reason != "" {
		return p.explain(reason)
	}
	p.changeMembers(ctx)
	if len(p.status.GetSouthbound()) == 0 {
		if reason = p.awaitContent(ctx); reason != "" {
			p.settling = true
			return p.explain(reason)
		}
	}
	p.status.Southbound = addresses(p.status, relayPort)
	if len(p.sent.GetSouthbound()) == 0 && !p.open(ctx) {
		return p.explain("starting the relays for nodes")
	}
	if p.find(func(c *candidate) bool { return c.serving() && c.state.GetProblem() == "" }) == nil {
		return p.explain("no server runs all daemons")
	}
	return ""
}

// explain adds the servers' problems to a reason.
func (p *pass) explain(reason string) string {
	for _, name := range slices.Sorted(maps.Keys(p.status.GetProblems())) {
		reason += "; server " + name + ": " + p.status.GetProblems()[name]
	}
	return reason
}

// found creates the clusters. The founder is stored first, so that an epoch never has two.
func (p *pass) found(ctx context.Context) (reason string) {
	able := func(c *candidate) bool { return c.state.GetInstalled() }
	founder := p.find(func(c *candidate) bool { return c.ID == p.status.GetFounder() && able(c) })
	switch {
	case p.status.GetFounder() == "":
		// Rotating the choice gets past a server on which the databases cannot start.
		candidates := slices.DeleteFunc(slices.Clone(p.servers), func(c *candidate) bool { return !able(c) })
		if len(candidates) == 0 {
			return "no server can run the databases"
		}
		p.foundings++
		p.status.Founder, p.settling = candidates[p.foundings%len(candidates)].ID, true
	case founder != nil && p.do(ctx, founder, &berthv1.SyncOVNRequest{Action: &berthv1.SyncOVNRequest_Create{Create: true}}):
		p.status.Members = map[string]string{founder.ID: founder.address}
	case p.lasted(grace, "founding", p.status.GetEpoch()):
		newEpoch(p.status)
	}
	return creating
}

// lostQuorum reports whether so many members have lost a database that the others cannot elect a leader.
func (p *pass) lostQuorum(db database) bool {
	lost := 0
	for _, c := range p.servers {
		if p.status.GetMembers()[c.ID] != "" && c.state != nil && !c.has(db) {
			lost++
		}
	}
	return 2*lost >= len(p.status.GetMembers())
}

// changeMembers removes the servers that are gone, and lets the others join. Both clusters have a leader.
func (p *pass) changeMembers(ctx context.Context) {
	remove := func(db database, address string) bool {
		via := p.find(func(c *candidate) bool { return c.connected(db) && c.address != address })
		action := &berthv1.SyncOVNRequest_Remove{Remove: &berthv1.OVNRemoval{Database: db.name, Address: address}}
		return via != nil && p.do(ctx, via, &berthv1.SyncOVNRequest{Action: action})
	}
	for id, address := range p.status.GetMembers() {
		gone := p.find(func(c *candidate) bool { return c.ID == id && c.address == address }) == nil
		if gone && remove(northbound, address) && remove(southbound, address) {
			delete(p.status.Members, id)
		}
	}
	for _, c := range p.servers {
		for _, db := range databases {
			if !c.state.GetInstalled() || c.connected(db) {
				continue
			}
			if p.lasted(grace/3, "joining", c.ID, db.name) {
				p.status.Problems[c.Name] = cmp.Or(p.status.GetProblems()[c.Name], "not connected to the "+db.name+" cluster")
			}
			// A cluster rejects a new copy while it lists the old one at the same address.
			if (!c.has(db) || p.lasted(2*grace, "disconnected", c.ID, db.name)) && remove(db, c.address) &&
				p.do(ctx, c, &berthv1.SyncOVNRequest{Action: &berthv1.SyncOVNRequest_Join{Join: db.name}}) {
				p.cfg.Log.Info("a server is joining an OVN database", "server", c.Name, "database", db.name)
				delete(p.seen, fmt.Sprintln("disconnected", c.ID, db.name))
			}
		}
		if c.has(northbound) || c.has(southbound) {
			p.status.Members[c.ID] = c.address
		}
	}
}

// awaitContent returns why nodes must not connect yet. A node that reads incomplete databases removes
// the flows of running workloads. An object that cannot be written delays nodes only for a while.
func (p *pass) awaitContent(ctx context.Context) (reason string) {
	c, overdue := p.find((*candidate).serving), p.lasted(grace, "filling", p.status.GetEpoch())
	networks := countNetworks(p.cfg.Store.View())
	switch {
	case c == nil || !overdue && p.find(func(c *candidate) bool { return c.state.GetInstalled() && !c.serving() }) != nil,
		!maps.Equal(p.status.GetMembers(), p.sent.GetMembers()):
		return "waiting for the servers to join the databases"
	case !overdue && c.state.GetSwitches() < networks,
		networks > 0 && !p.lasted(10*grace, "growing") && !p.lasted(quietTime, "objects", c.state.GetObjects()):
		return "filling the northbound database"
	case !p.do(ctx, c, &berthv1.SyncOVNRequest{Action: &berthv1.SyncOVNRequest_Compile{Compile: true}}):
		return "waiting for ovn-northd"
	}
	return ""
}

// open starts the relays before the status is stored, so that nodes connect at their first attempt.
func (p *pass) open(ctx context.Context) (started bool) {
	p.sent.Southbound = p.status.GetSouthbound()
	for _, c := range p.servers {
		started = c.serving() && p.do(ctx, c, &berthv1.SyncOVNRequest{}) || started
	}
	return started
}
