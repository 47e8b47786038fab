package container

import (
	"context"
	"net"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/internal/hostport"
)

// Dial implements drivers.Dialer for a task on the host's network.
func (d *Driver) Dial(ctx context.Context, task *drivers.Task, port uint16) (net.Conn, error) {
	c, err := d.lookup(task.ID)
	if err != nil {
		return nil, err
	}
	return hostport.Dial(ctx, c.group.PIDs(), port)
}
