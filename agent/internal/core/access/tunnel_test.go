package access

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// dialingDriver connects every port to one address.
type dialingDriver struct {
	drivers.Driver
	address string
}

func (d dialingDriver) Dial(context.Context, *drivers.Task, uint16) (net.Conn, error) {
	return net.Dial("tcp", d.address)
}

// openTunnel returns the two ends of a tunnel. The stream is closed when the test ends.
func openTunnel(t *testing.T) (*pipe, *net.TCPConn) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	s := New(&oneAlloc{tasks: []string{"web"}, driver: dialingDriver{address: l.Addr().String()}}, Copies{}, slog.New(slog.DiscardHandler))
	p, done := newPipe(t.Context()), make(chan struct{})
	go func() {
		defer close(done)
		s.Serve(t.Context(), &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Tunnel{Tunnel: &berthv1.TunnelStart{AllocId: "a1", Port: 80}}}, p)
	}()
	t.Cleanup(func() {
		if <-done; len(s.tunnels.open) > 0 {
			t.Errorf("still counted: %v", s.tunnels.open)
		}
	})
	if f := <-p.up; f.GetTunnel().GetOpened().GetIdentity() != "a1" {
		t.Fatalf("first frame: %v", f)
	}
	conn, err := l.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return p, conn
}

func TestTunnelHalfClose(t *testing.T) {
	for _, clientFirst := range []bool{true, false} {
		t.Run(fmt.Sprint("client first: ", clientFirst), func(t *testing.T) {
			p, workload := openTunnel(t)
			steps := []func(){
				func() {
					p.down <- tunnelFrame(&berthv1.TunnelFrame{Body: &berthv1.TunnelFrame_Data{Data: []byte("request")}})
					p.down <- tunnelFrame(&berthv1.TunnelFrame{Body: &berthv1.TunnelFrame_Eof{Eof: true}})
					if got, err := io.ReadAll(workload); string(got) != "request" || err != nil {
						t.Fatalf("the workload read %q, %v", got, err)
					}
				},
				func() {
					io.WriteString(workload, "response")
					workload.CloseWrite()
					var got []byte
					for f := <-p.up; !f.GetTunnel().GetEof(); f = <-p.up {
						if f.GetTunnel() == nil {
							t.Fatalf("got %v before eof", f)
						}
						got = append(got, f.GetTunnel().GetData()...)
					}
					if string(got) != "response" {
						t.Fatalf("the client read %q", got)
					}
				},
			}
			if !clientFirst {
				steps[0], steps[1] = steps[1], steps[0]
			}
			steps[0]()
			steps[1]()
			if f := <-p.up; !f.GetDone() {
				t.Errorf("last frame: %v", f)
			}
		})
	}
}

func TestTunnelReportsAReset(t *testing.T) {
	p, workload := openTunnel(t)
	workload.SetLinger(0)
	workload.Close()
	if f := <-p.up; f.GetProblem() == nil || strings.Contains(f.GetProblem().GetReason(), "127.0.0.1") {
		t.Errorf("got %v, want a problem without addresses", f)
	}
}

func TestTunnelLimits(t *testing.T) {
	for want, task := range map[int]func(i int) *drivers.Task{
		maxAllocTunnels:     func(int) *drivers.Task { return &drivers.Task{AllocID: "a", Namespace: "n"} },
		maxNamespaceTunnels: func(i int) *drivers.Task { return &drivers.Task{AllocID: fmt.Sprint(i), Namespace: "n"} },
		maxNodeTunnels:      func(i int) *drivers.Task { return &drivers.Task{AllocID: fmt.Sprint(i), Namespace: fmt.Sprint(i)} },
	} {
		var counts tunnelCounts
		var release func()
		for i := range want {
			var err error
			if release, err = counts.add(task(i)); err != nil {
				t.Fatalf("tunnel %d of %d: %v", i+1, want, err)
			}
		}
		if _, err := counts.add(task(want)); !problem.Is(err, problem.Exhausted) {
			t.Errorf("tunnel %d: %v, want Exhausted", want+1, err)
		}
		release()
		if _, err := counts.add(task(want)); err != nil {
			t.Errorf("after one of %d was closed: %v", want, err)
		}
	}
}
