package exec

import (
	"context"
	"net"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/internal/hostport"
)

// Dial implements drivers.Dialer for a task on the host's network.
func (d *Driver) Dial(ctx context.Context, task *drivers.Task, port uint16) (net.Conn, error) {
	t, err := d.task(task.ID)
	if err != nil {
		return nil, err
	}
	return hostport.Dial(ctx, t.group.PIDs(), port)
}
