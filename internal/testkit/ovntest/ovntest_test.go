package ovntest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/testkit/wiring"
)

func TestWorkloadsOnTwoChassisConnect(t *testing.T) {
	suite.Full(t)
	o := Start(t)
	o.NBCtl("ls-add", "net")
	var workloads []wiring.Namespace
	for i := 1; i <= 2; i++ {
		name, mac, ip := fmt.Sprint("w", i), fmt.Sprint("02:00:00:00:00:0", i), fmt.Sprint("198.51.100.", i)
		o.NBCtl("lsp-add", "net", name, "--", "lsp-set-addresses", name, mac+" "+ip)
		c := o.Chassis(fmt.Sprint("c", i))
		n, device := c.Workload(name, mac, []string{ip + "/24"})
		o.check(c.WaitInstalled(t.Context(), device))
		if ports, err := c.Ports(t.Context()); len(ports) != 1 || ports[device] != name {
			t.Errorf("Ports() = %v, %v", ports, err)
		}
		workloads = append(workloads, n)
	}
	l, err := workloads[1].Listen("tcp", "198.51.100.2:80")
	o.check(err)
	defer l.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, err := workloads[0].Dial(ctx, "tcp", "198.51.100.2:80")
	o.check(err)
	conn.Close()
}
