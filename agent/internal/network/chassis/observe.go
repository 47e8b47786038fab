package chassis

import (
	"context"
	"fmt"
	"time"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// observation holds the inputs of a reconciliation that are cheap to read and need a quick reaction.
type observation struct {
	resource *berthv1.Resource // immutable, like node
	node     *berthv1.Node
	links    string
	// The PIDs, or 0.
	database, forwarder, controller, hostDatabase, hostController int
}

func (c *Chassis) observe(r *berthv1.Resource, sw ovn.Switch) observation {
	o := observation{resource: r, node: c.cfg.Node(), hostController: ovn.HostController().PID()}
	if host, runs := ovn.HostSwitch(); runs {
		o.hostDatabase = host.Database().PID()
	}
	if sw.Dir != "" {
		o.database, o.forwarder, o.controller = sw.Database().PID(), sw.Forwarder().PID(), sw.Controller(c.cfg.Dir).PID()
	}
	carriers := map[string]bool{}
	for name, devices := range c.uplinks {
		carriers[name] = hasCarrier(devices)
	}
	o.links = fmt.Sprint(c.linkIndexes(), carriers)
	return o
}

// check reconciles the host, unless it worked at the last pass and nothing has visibly changed.
func (c *Chassis) check(ctx context.Context, r *berthv1.Resource, spec *berthv1.OVN) {
	sw := c.state.Load().Switch
	o := c.observe(r, sw)
	adopted := sw.Dir != c.cfg.Dir && o.hostController != 0
	if !c.steady.Skip(o) {
		c.reconcile(ctx, r, spec)
		running := o.database != 0 && o.forwarder != 0 && (adopted || o.controller != 0)
		if running && c.failing.IsZero() && c.signError == nil && c.state.Load().Attributes[tenantnet.AttrProblem] == "" {
			c.steady.Settled()
		}
		return
	}
	if spec.GetExternal() != nil {
		return
	}
	if adopted {
		c.controllerSeen = time.Now()
	}
	c.followFlows(ctx, sw)
}
