package qemu_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/drivers/qemu/qmp"
)

// BenchmarkMigrate measures migration downtime in one run: "raw-ms" for two plain QEMUs, and
// "berth-ms" for the driver, with encryption.
func BenchmarkMigrate(b *testing.B) {
	f := setUp(b)
	var ours, plain time.Duration
	for b.Loop() {
		from, to := f.task(qemutest.Machine(f.g, "tick")), f.task(qemutest.Machine(f.g, "tick"))
		h := f.start(from)
		f.awaitConsole(from, "tick 2")
		line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", h.PID))
		if err != nil {
			b.Fatal(err)
		}
		var last drivers.MoveProgress
		if err := f.d.Send(f.ctx(), from.ID, f.offerTo(f, from, to), func(p drivers.MoveProgress) { last = p }); err != nil {
			b.Fatal(err)
		}
		if _, err := f.d.Start(f.ctx(), to); err != nil {
			b.Fatal(err)
		}
		ours += time.Since(last.StillSince)
		for _, t := range []*drivers.Task{from, to} {
			if err := f.d.Remove(f.ctx(), t, nil); err != nil {
				b.Fatal(err)
			}
		}
		plain += f.plainMigrate(strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00"))
	}
	b.ReportMetric(float64(plain.Microseconds())/1e3/float64(b.N), "raw-ms")
	b.ReportMetric(float64(ours.Microseconds())/1e3/float64(b.N), "berth-ms")
}

// plainMigrate migrates the same VM without the driver, and returns the downtime.
func (f *fixture) plainMigrate(args []string) time.Duration {
	f.Helper()
	from, output := f.plain(args)
	to, _ := f.plain(append(args, "-incoming", "tcp:127.0.0.1:0"))
	if err := from.Continue(f.ctx()); err != nil {
		f.Fatal(err)
	}
	f.waitUntil("ticks", func() bool {
		b, _ := os.ReadFile(output)
		return strings.Contains(string(b), "tick 2")
	})
	var m struct {
		Status   string `json:"status"`
		Downtime int64  `json:"downtime"`
		Sockets  []struct {
			Port string `json:"port"`
		} `json:"socket-address"`
	}
	ask := func(mon *qmp.Monitor) string {
		if err := mon.Run(f.ctx(), "query-migrate", nil, &m); err != nil {
			f.Fatal(err)
		}
		return m.Status
	}
	ask(to)
	if err := from.Run(f.ctx(), "migrate", map[string]string{"uri": "tcp:127.0.0.1:" + m.Sockets[0].Port}, nil); err != nil {
		f.Fatal(err)
	}
	for ask(from) != "completed" {
		time.Sleep(time.Millisecond)
	}
	done, down := time.Now(), time.Duration(m.Downtime)*time.Millisecond
	for ask(to) != "completed" {
		time.Sleep(time.Millisecond)
	}
	if err := to.Continue(f.ctx()); err != nil {
		f.Fatal(err)
	}
	return down + time.Since(done)
}

// plain starts a paused QEMU without the driver, and returns its console log file.
func (f *fixture) plain(args []string) (*qmp.Monitor, string) {
	f.Helper()
	dir := f.TempDir()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	if err := cmd.Start(); err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	var mon *qmp.Monitor
	f.waitUntil("a monitor", func() (ok bool) {
		var err error
		mon, err = qmp.Dial(f.ctx(), dir, machine.QMPSocket)
		return err == nil
	})
	f.Cleanup(mon.Close)
	return mon, filepath.Join(dir, machine.ConsoleLog)
}
