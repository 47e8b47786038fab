package runner

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/agent/internal/core/health"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestUnknownCheckKeepsItsResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := webJob()
		job.Groups[0].Services[0].Checks[0].On = "both"
		n.assign(complete(1, job, webAlloc(job, "a1")))
		time.Sleep(5 * time.Second)
		n.probes.Store("http", health.Outcome{Unknown: true, Output: "cannot run"})
		for _, event := range []func(){func() {}, n.restart} {
			event()
			time.Sleep(time.Minute)
			u := n.want("a1", berthv1.Alloc_running)
			if i := web(t, u); !i.GetReady() || i.GetChecks()[0].GetStatus() != berthv1.CheckState_unknown || u.GetTasks()[0].GetRestarts() != 0 {
				t.Fatalf("while unknown: %v", u)
			}
		}
		n.pass("http")
		time.Sleep(5 * time.Second)
		if c := web(t, n.status("a1")).GetChecks()[0]; c.GetStatus() != berthv1.CheckState_passing {
			t.Errorf("afterwards: %v", c)
		}
	})
}

// hung is a driver that responds to nothing.
type hung struct{ bare }

func (hung) Exec(ctx context.Context, _ string, _ *drivers.ExecRequest) (*drivers.Exit, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (hung) Probe(ctx context.Context) (*berthv1.DriverInfo, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestScriptWithoutWorkingDriver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, d := range []drivers.Driver{nil, hung{}} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if _, err := runScript(ctx, "d", d, "task", &drivers.ExecRequest{}); !problem.Is(err, problem.Unavailable) {
				t.Errorf("%T: %v", d, err)
			}
			cancel()
		}
	})
}

func TestServicesFollowTheNodeAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := webJob()
		job.Groups[0].Services = append(job.Groups[0].Services, &berthv1.Service{Name: "local", Port: "local"})
		a := webAlloc(job, "a1")
		a.Assignment.Ports[0].Address = "10.0.0.1"
		a.Assignment.Ports = append(a.Assignment.Ports, &berthv1.PortGrant{Name: "local", Port: 81, HostAddress: "127.0.0.1"})
		n.assign(complete(1, job, a))
		time.Sleep(5 * time.Second)
		n.address.Store("10.0.0.3")
		n.m.AddressChanged()
		services := n.status("a1").GetServices()
		if services[0].GetAddress() != "10.0.0.3" || !services[0].GetReady() || services[1].GetAddress() != "127.0.0.1" {
			t.Errorf("services: %v", services)
		}
		running := n.m.allAllocs()[0]
		running.mu.Lock()
		defer running.mu.Unlock()
		if got := running.monitor.checks[checkKey{"web", "http"}].target.Address; got != "10.0.0.3:20001" {
			t.Errorf("the check probes %s", got)
		}
		if got := running.specLocked("web").ports()[0].GetAddress(); got != "10.0.0.3" {
			t.Errorf("drivers get the address %s", got)
		}
	})
}
