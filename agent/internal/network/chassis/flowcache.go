package chassis

import (
	"context"

	"github.com/berthd/berth/internal/engine/ovn"
)

// flowCache applies ovn.Switch.AvoidStaleFlows once to each process of ovs-vswitchd.
type flowCache struct {
	sw       ovn.Switch
	pid      int
	disabled bool // megaflows
}

func (f *flowCache) configure(ctx context.Context, sw ovn.Switch) error {
	pid := sw.Forwarder().PID()
	if f.sw == sw && f.pid == pid {
		return nil
	}
	f.restore(ctx)
	disabled, err := sw.AvoidStaleFlows(ctx)
	if err == nil {
		*f = flowCache{sw, pid, disabled}
	}
	return err
}

func (f *flowCache) restore(ctx context.Context) {
	if f.disabled && f.sw.Forwarder().PID() == f.pid {
		_ = f.sw.RestoreMegaflows(ctx) // a failure costs only speed, until ovs-vswitchd restarts
	}
	*f = flowCache{}
}
