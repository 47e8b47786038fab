package condition

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fixture is a monitor on a fake host, in virtual time.
type fixture struct {
	*Monitor
	t        *testing.T
	cfg      Config
	stop     func()
	changes  atomic.Int32
	sequence int
}

func onHost(t *testing.T, s Settings, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t}
		s.Root = t.TempDir()
		f.cfg = Config{Settings: s, DataDir: t.TempDir(), OnChange: func() { f.changes.Add(1) }, Log: slog.New(slog.DiscardHandler)}
		f.write("proc/sys/kernel/random/boot_id", "first")
		f.write("dev/kmsg", "")
		f.log(0, "kernel BUG at before/the/first/start.c:1!")
		f.start()
		defer func() { f.stop() }()
		test(f)
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) start() {
	m, err := New(f.cfg)
	must(f.t, err)
	ctx, cancel := context.WithCancel(f.t.Context())
	done := make(chan struct{})
	go func() { m.Run(ctx); m.Close(); close(done) }()
	f.Monitor, f.stop = m, func() { cancel(); <-done; synctest.Wait() }
	synctest.Wait()
}

func writeFile(t testing.TB, path, text string) {
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(text), 0o644))
}

func (f *fixture) write(path, text string) { writeFile(f.t, filepath.Join(f.cfg.Root, path), text) }

func (f *fixture) log(priority int, text string) {
	file, err := os.OpenFile(filepath.Join(f.cfg.Root, "dev/kmsg"), os.O_APPEND|os.O_WRONLY, 0)
	must(f.t, err)
	defer file.Close()
	_, err = fmt.Fprintf(file, "%d,%d,%d,-;%s\n SUBSYSTEM=x\n", priority, f.sequence, time.Now().UnixMicro(), text)
	must(f.t, err)
	f.sequence++
}

// expect waits, and then checks the types of the conditions.
func (f *fixture) expect(wait time.Duration, want string) *berthv1.Node {
	f.t.Helper()
	time.Sleep(wait)
	synctest.Wait()
	n := &berthv1.Node{}
	f.AddTo(n)
	if got := strings.Join(n.ConditionTypes(), " "); got != want {
		f.t.Fatalf("conditions %q, want %q: %v", got, want, n)
	}
	return n
}

func TestMeasuredConditions(t *testing.T) {
	const route = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\neth0 00000000 0100000A 0003 0 0 0 00000000 0 0 0\n"
	for _, tc := range []struct {
		name, file, good, bad, otherFile, other string
		taints                                  int
	}{
		{"pids-exhausted", "proc/loadavg", "0.1 0.1 0.1 1/800 7", "0.1 0.1 0.1 1/950 7", "proc/sys/kernel/pid_max", "1000", 1},
		{"descriptors-exhausted", "proc/sys/fs/file-nr", "10\t0\t1000", "990\t0\t1000", "unused", "", 1},
		{"conntrack-exhausted", "proc/sys/net/netfilter/nf_conntrack_count", "5", "100", "proc/sys/net/netfilter/nf_conntrack_max", "100", 1},
		{"uplink-down", "sys/class/net/eth0/operstate", "up", "down", "proc/net/route", route, 1},
		{"cpu-pressure", "proc/pressure/cpu", "some avg10=50.00 avg60=1", "some avg10=99.00 avg60=1", "unused", "", 0},
		{"memory-pressure", "proc/pressure/memory", "some avg10=90.00\nfull avg10=1.00", "some avg10=90.00\nfull avg10=30.00", "unused", "", 0},
		{"io-pressure", "proc/pressure/io", "full avg10=30.00", "full avg10=70.00", "unused", "", 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			onHost(t, Settings{}, func(f *fixture) {
				f.write(tc.otherFile, tc.other)
				for range 2 { // a spike is not a condition
					f.write(tc.file, tc.bad)
					f.expect(10*time.Second, "")
					f.write(tc.file, tc.good)
					f.expect(5*time.Second, "")
				}
				f.write(tc.file, tc.bad)
				if n := f.expect(time.Minute, tc.name); len(n.Taints) != tc.taints || len(n.Conditions[0].Evidence) == 0 {
					f.t.Errorf("want %d taints and evidence: %v", tc.taints, n)
				}
				f.stop()
				f.start()
				f.write(tc.file, tc.good)
				f.expect(10*time.Second, tc.name)
				f.expect(30*time.Second, "")
				if got := f.changes.Load(); got != 2 {
					f.t.Errorf("the node changed %d times, want 2", got)
				}
			})
		})
	}
}

func TestKernelMessages(t *testing.T) {
	s := Settings{Checks: []Check{{Name: "nvme", KernelLog: []string{`nvme\d+: controller is down`}, Action: Report}}}
	onHost(t, s, func(f *fixture) {
		for _, tc := range []struct {
			priority   int
			text, want string
		}{
			{1, "BUG: kernel NULL pointer dereference, address: 0000000000000008", "kernel-oops"},
			{4, "general protection fault, probably for non-canonical address 0xdead: 0000 [#1] SMP", "kernel-oops"},
			{0, "Internal error: Oops: 96000004 [#1] SMP", "kernel-oops"},
			{6, "Oops: 0000 [#1][77]: segfault at 0", ""},
			{8, "kernel BUG at user/space.c:1!", ""},
			{0, "watchdog: BUG: soft lockup - CPU#3 stuck for 22s! [a:1]", "kernel-lockup"},
			{0, "NMI watchdog: Watchdog detected hard LOCKUP on cpu 2", "kernel-lockup"},
			{3, "rcu: INFO: rcu_sched self-detected stall on CPU", "kernel-lockup"},
			{0, "mce: [Hardware Error]: CPU 1: Machine Check Exception: 5 Bank 4: be00", "machine-check"},
			{4, "EDAC MC0: 1 UE memory read error on DIMM_A1", "machine-check"},
			{4, "EDAC MC0: 1 CE memory read error on DIMM_A1", ""},
			{6, "nvme nvme0: controller is down; will reset", "nvme"},
		} {
			f.log(tc.priority, tc.text)
			f.log(4, "details \x1b[2J\xff")
			n := f.expect(5*time.Second, tc.want)
			if tc.want != "" && (fmt.Sprint(n.Conditions[0].Evidence) != "["+tc.text+" details  [2J?]" || n.Conditions[0].StopsPlacement == (tc.want == "nvme")) {
				f.t.Errorf("got %v", n)
			}
			_, err := f.Clear(nil)
			must(f.t, err)
		}
	})
}

func TestKernelConditionsAcrossRestarts(t *testing.T) {
	onHost(t, Settings{Checks: []Check{{Name: "machine-check", Action: Off}}}, func(f *fixture) {
		f.log(2, "kernel BUG at mm/slub.c:1!")
		f.log(4, "EDAC MC0: 1 UE memory read error")
		since := f.expect(5*time.Second, "kernel-oops").Conditions[0].Since.AsTime()
		f.stop()
		f.log(0, "watchdog: BUG: soft lockup - CPU#3 stuck for 22s!")
		f.start()
		if n := f.expect(time.Minute, "kernel-lockup kernel-oops"); !n.Condition("kernel-oops").Since.AsTime().Equal(since) {
			f.t.Errorf("the restart changed the condition: %v", n)
		}
		if _, err := f.Clear([]string{"kernel-oops", "nothing"}); !problem.Is(err, problem.NotFound) {
			f.t.Errorf("clearing an absent condition: %v", err)
		}
		f.expect(0, "kernel-lockup kernel-oops")
		_, err := f.Clear([]string{"kernel-oops"})
		must(f.t, err)
		f.stop()
		f.start()
		f.expect(time.Minute, "kernel-lockup")

		f.stop()
		f.write("proc/sys/kernel/random/boot_id", "second")
		f.write("dev/kmsg", "1,0,1,-;Oops: 0002 [#1] SMP\n")
		f.start()
		f.expect(0, "kernel-oops")
	})
}

func TestFailedCheckIsUnknownAfterReboot(t *testing.T) {
	const usage = "proc/sys/fs/file-nr"
	for after, want := range map[string]string{"990 0 1000": "descriptors-exhausted", "10 0 1000": ""} {
		onHost(t, Settings{}, func(f *fixture) {
			f.write(usage, "990 0 1000")
			f.expect(time.Minute, "descriptors-exhausted")
			f.stop()
			f.write("proc/sys/kernel/random/boot_id", "second")
			f.write("dev/kmsg", "")
			f.write(usage, after)
			f.start()
			if unknown := f.expect(0, "").GetUnknownConditions(); len(unknown) != 1 || unknown[0].GetType() != "descriptors-exhausted" {
				t.Errorf("unknown conditions after the reboot: %v", unknown)
			}
			if unknown := f.expect(time.Minute, want).GetUnknownConditions(); len(unknown) > 0 {
				t.Errorf("unknown conditions after a minute: %v", unknown)
			}
		})
	}
}

func TestOOMStorm(t *testing.T) {
	onHost(t, Settings{}, func(f *fixture) {
		for range 3 {
			f.log(3, "Memory cgroup out of memory: Killed process 7 (task)")
			f.log(3, "Out of memory: Killed process 8 (task)")
			f.expect(160*time.Second, "")
		}
		f.log(3, "Out of memory: Killed process 9 (task)")
		f.stop()
		f.start()
		f.log(3, "Out of memory: Killed process 10 (task)")
		f.expect(4*time.Minute, "oom-storm")
		f.expect(2*time.Minute, "")
	})
}

func TestFilesystemProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks := newFilesystems(Config{DataDir: "/data", Settings: Settings{Interval: defaultInterval}})
		results := make(chan error)
		var calls atomic.Int32
		disks.write = func(string) error { calls.Add(1); return <-results }
		hung, readOnly := &detector{check: disks.checkResponsive, start: 1, end: endRounds}, &detector{check: disks.checkWritable, start: 2, end: 2}
		run := func(rounds int) {
			for range rounds {
				readOnly.run()
				hung.run()
				time.Sleep(defaultInterval)
			}
		}
		if run(100); hung.status != failed || readOnly.status != healthy || calls.Load() != 1 {
			t.Fatalf("hung: %v, read-only: %v, %d probes in flight", hung.condition, readOnly.condition, calls.Load())
		}
		for _, step := range []struct {
			err  error
			want status
		}{{syscall.EROFS, failed}, {syscall.ENOSPC, healthy}, {syscall.ENOENT, unknown}} {
			for range 3 {
				results <- step.err
				run(probeRounds + 1)
			}
			if readOnly.status != step.want {
				t.Errorf("after %v: status %d, want %d", step.err, readOnly.status, step.want)
			}
		}
		close(results)
		if run(2 * endRounds); hung.status != healthy {
			t.Errorf("still hung: %v", hung.condition)
		}
	})
}

func TestScriptResults(t *testing.T) {
	t.Setenv("BERTH_TOKEN", "secret")
	for _, tc := range []struct {
		command []string
		timeout time.Duration
		status  status
		text    string
	}{
		{[]string{"/bin/sh", "-c", "echo fine"}, time.Minute, healthy, "[]"},
		{[]string{"/bin/sh", "-c", "echo degraded$BERTH_TOKEN; echo md0 >&2; exit 1"}, time.Minute, failed, "degraded[md0]"},
		{[]string{"/bin/sh", "-c", "yes | head -c 100000; exit 1"}, time.Minute, failed, "y[y y y y y y y y]"},
		{[]string{"/bin/sh", "-c", "exit 2"}, time.Minute, unknown, "exit status 2"},
		{[]string{"/bin/sh", "-c", "sleep 600"}, 50 * time.Millisecond, unknown, "timed out"},
		{[]string{"/does/not/exist"}, time.Minute, unknown, "no such file"},
	} {
		r := runScript(t.Context(), tc.command, tc.timeout)
		if got := r.message + fmt.Sprint(r.Evidence); r.status != tc.status || !strings.Contains(got, tc.text) {
			t.Errorf("%q: status %d and %q, want %d and %q", tc.command, r.status, got, tc.status, tc.text)
		}
	}
}

func TestScriptLeavesNoProcess(t *testing.T) {
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	// The child inherits the FIFO, so reading reaches EOF only when the child has exited.
	go runScript(t.Context(), []string{"/bin/sh", "-c", `exec >"$0" 2>&1; (sleep 60 && echo survived) &`, fifo}, time.Minute)
	if out, err := os.ReadFile(fifo); err != nil || len(out) > 0 {
		t.Errorf("the child wrote %q, %v", out, err)
	}
}

func FuzzKernelLog(f *testing.F) {
	f.Add("1,1,1,-;Oops: 0002 [#1]\n KEY=x\n3,2,9007199254740991,c,caller=T1;Out of memory: Killed\n4,3,0,-;\xff")
	f.Add(strings.Repeat("x", 3*maxRecord) + "\n0,1,1,-;kernel BUG at x\n")
	f.Fuzz(func(t *testing.T, log string) {
		s := &Settings{Root: t.TempDir()}
		writeFile(t, filepath.Join(s.Root, "dev/kmsg"), log)
		k, err := newKernelLog(s)
		must(t, err)
		defer k.close()
		k.read()
		for _, c := range k.conditions() {
			checkText(t, c.Evidence, maxLines)
		}
	})
}
