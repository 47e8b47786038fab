package northbound

import (
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/testkit/wiring"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func cpuTime() time.Duration {
	var usage syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// portCost returns this process's CPU time for one more port on a network and in a security group
// that have n. The ports come at intervals, so that each has its own transaction.
func portCost(b *testing.B, n int) time.Duration {
	const added, interval = 100, 100 * time.Millisecond
	f := newFixture(b)
	defer f.resign()
	f.check(ovn.Daemon{Dir: f.ovn.Dir, Name: "northd", Program: "ovn-northd"}.Stop()) // it would only compete for the CPU
	f.set("a", "shop", overlay("", "10.0.0.0/16"))
	f.set("a", "web", allowing([]string{"80/tcp"}, "group:web"))
	w := f.run("a", "web", "n1", on("shop", "web"), "10.0.0.3/16")
	add := func(from, to int) {
		f.update(func(tx *state.Tx) {
			for i := from; i < to; i++ {
				tx.PutAlloc(&berthv1.Alloc{
					Id: uuid.NewString(), Namespace: "a", Job: "web", Group: "g", Index: uint32(i), NodeId: "n1", JobVersion: w.alloc.GetJobVersion(),
					Assignment: &berthv1.Assignment{Attachments: []*berthv1.AttachmentGrant{{
						Network: "shop", Port: fmt.Sprint("p", i), Mac: fmt.Sprintf("0a:00:00:01:%02x:%02x", i>>8, i&255), Addresses: []string{fmt.Sprintf("10.0.%d.%d/16", 1+i>>8, i&255)},
					}}},
				})
			}
		})
	}
	await := func(want int) {
		f.eventually(func() string {
			return fmt.Sprint("<", strings.Count(f.ovn.NBCtl("lsp-list", "berth.a.shop"), " (p"), ">")
		}, fmt.Sprint("<", want, ">"))
		f.settle()
	}
	f.settle()
	add(1, n)
	await(n)
	time.Sleep(time.Second)
	runtime.GC()
	start := cpuTime()
	for i := n; i < n+added; i++ {
		add(i, i+1)
		time.Sleep(interval)
	}
	f.settle()
	cost := (cpuTime() - start) / added
	await(n + added)
	return cost
}

func BenchmarkOneMorePort(b *testing.B) {
	few, many := portCost(b, 100), portCost(b, 10_000)
	b.ReportMetric(float64(few.Microseconds()), "cpu-us-among-100")
	b.ReportMetric(float64(many.Microseconds()), "cpu-us-among-10000")
	b.ReportMetric(float64(many)/float64(few), "x-among-100")
}

// BenchmarkThroughput compares one TCP stream between two chassis, through a router and a stateful
// security group, with the same topology configured with ovn-nbctl. The two streams take turns.
func BenchmarkThroughput(b *testing.B) {
	f := newFixture(b)
	f.startChassis("n1", "n2")
	f.set("a", "x", overlay("", "10.1.0.0/24"))
	f.set("a", "y", overlay("", "10.2.0.0/24"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"x", "y"}})
	f.set("a", "g", allowing([]string{"80-90/tcp"}, "group:g"))
	pairs := [2][2]wiring.Namespace{{f.run("a", "x", "n1", on("x", "g"), "10.1.0.3/24").netns, f.run("a", "y", "n2", on("y", "g"), "10.2.0.3/24").netns}}
	f.ovn.NBCtl("lr-add", "r")
	for i := 1; i <= 2; i++ {
		mac, address, gateway := fmt.Sprint("0a:00:00:02:00:0", i), fmt.Sprintf("10.%d.0.3", i), fmt.Sprintf("10.%d.0.1", i)
		f.ovn.NBCtl(append(strings.Fields(fmt.Sprintf("ls-add s%[1]d -- lrp-add r r%[1]d 0a:00:00:03:00:0%[1]d %s/24 -- lsp-add s%[1]d l%[1]d -- lsp-set-type l%[1]d router -- "+
			"lsp-set-addresses l%[1]d router -- lsp-set-options l%[1]d router-port=r%[1]d -- lsp-add s%[1]d h%[1]d", i, gateway)),
			"--", "lsp-set-addresses", fmt.Sprint("h", i), mac+" "+address, "--", "lsp-set-port-security", fmt.Sprint("h", i), mac+" "+address)...)
		pairs[1][i-1], _ = f.chassis[fmt.Sprint("n", i)].Workload(fmt.Sprint("h", i), mac, []string{address + "/24"}, gateway)
	}
	f.ovn.NBCtl("pg-add", "g", "h1", "h2")
	f.ovn.NBCtl("acl-add", "g", "to-lport", "1000", "outport == @g && ip", "drop", "--", "acl-add", "g", "from-lport", "1000", "inport == @g && ip", "allow-related",
		"--", "acl-add", "g", "to-lport", "1002", "outport == @g && ip4.src == $g_ip4 && tcp.dst >= 80 && tcp.dst <= 90", "allow-related")
	f.sync()
	var listeners [2]net.Listener
	for i, pair := range pairs {
		l, err := pair[1].Listen("tcp", ":90")
		f.check(err)
		defer l.Close()
		listeners[i] = l
	}
	const rounds, turn = 30, 300 * time.Millisecond
	var received [2]int64
	for round := range 2 * (rounds + 1) {
		i := (round + round/2) % 2
		sender, err := pairs[i][0].Dial(b.Context(), "tcp", "10.2.0.3:90")
		f.check(err)
		receiver, err := listeners[i].Accept()
		f.check(err)
		go func() {
			for buf, err := make([]byte, 1<<16), error(nil); err == nil; {
				_, err = sender.Write(buf)
			}
		}()
		receiver.SetDeadline(time.Now().Add(turn))
		if n, _ := io.Copy(io.Discard, receiver); round >= 2 { // the first turns warm up
			received[i] += n
		}
		sender.(*net.TCPConn).SetLinger(0)
		sender.Close()
		receiver.Close()
	}
	b.ReportMetric(float64(received[0])*8/1e6/(rounds*turn).Seconds(), "Mbit/s")
	b.ReportMetric(float64(received[0])/float64(received[1]), "x-nbctl")
}
