package e2e

import (
	"flag"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var onlyFaults = flag.String("fault", "", "inject only the faults of TestFaults whose condition matches this regular expression")

// fault is injected by a shell command on a host. Its incident must end with the step last.
type fault struct {
	host, condition, last string
	// simulated faults are a message in the kernel log of the agent's test root, a sensor's value, or
	// the OOM killer without a shortage, which would silence an emulated guest on a busy host.
	simulated bool
	command   string
}

// faults lists the faults of each host in the order of injection. h1 and h2 are namespaces. m1-os and
// m2-os are guests behind an IPMI and a Redfish BMC.
var faults = []fault{
	{"h1", "uplink-down", "restart", false, "ip link set data0 down"},
	{"h1", "disk-pressure", "restart", false, "fallocate -l $(($(df --output=avail -k /run/data/ | tail -1) - 2048))K /run/data/leaky.log"},
	{"h1", "machine-check", "quarantine", true, "echo '0,1,1,-;mce: Uncorrected hardware memory error in user-access at 1000' >>/run/root/dev/kmsg"},
	{"h2", "runtime-hung", "restart", false, "kill -STOP $(cat /run/containerd.pid)"},
	{"h2", "kernel-oops", "reboot", true, "echo '1,1,1,-;BUG: kernel NULL pointer dereference, address: 0' >>/run/root/dev/kmsg"},
	{"h2", "kernel-lockup", "reboot", true, "echo '0,1,1,-;watchdog: BUG: soft lockup - CPU#0 stuck for 22s! [x:1]' >>/run/root/dev/kmsg"},
	{"m1-os", "filesystem-read-only", "reboot", false, "echo injected >/sys/fs/ext4/vda2/trigger_fs_error"},
	{"m1-os", "filesystem-hung", "reboot", false, "fsfreeze --freeze /"},
	{"m1-os", "node-silent", "power-cycle", false, "(sleep 1; echo c >/proc/sysrq-trigger) &"},
	{"m1-os", "oom-storm", "reboot", true, `for i in 1 2 3; do
		sleep 9999 & echo 1000 >/proc/$!/oom_score_adj; echo f >/proc/sysrq-trigger; wait $! || true; done`},
	{"m1-os", "pids-exhausted", "restart", false, `echo 300 >/proc/sys/kernel/threads-max; rm -f /run/leaky.pids
		while IFS=' /' read -r _ _ _ _ used _ </proc/loadavg; [ $used -lt 280 ]; do sleep 9999 & echo $! >>/run/leaky.pids; done`},
	{"m1-os", "descriptors-exhausted", "restart", false, `echo 1000 >/proc/sys/fs/file-max; ulimit -n 2000
		tail -s 9999 -f $(yes /guest.hcl | head -950) & echo $! >/run/leaky.pids`},
	{"m1-os", "clock-skew", "restart", false, "date -s @$(($(date +%s) + 600))"},
	{"m2-os", "system-files", "reinstall", false, "dd if=/dev/zero of=/usr/library bs=16 count=1; sync"},
	{"m2-os", "bmc-alarm", "quarantine", true, ""},
}

// TestFaults injects faults into hosts that run a service, and logs how long Berth takes to detect and
// repair each. Hosts take their faults one at a time, and concurrently with each other.
func TestFaults(t *testing.T) {
	l := newFaultLab(t)
	if l == nil {
		return
	}
	byHost, selected := map[string][]fault{}, regexp.MustCompile(*onlyFaults)
	for _, f := range faults {
		if selected.MatchString(f.condition) {
			byHost[f.host] = append(byHost[f.host], f)
		}
	}
	bystanders := []*berthv1.Alloc{l.runService(t, "bystander1", "spare1"), l.runService(t, "bystander2", "spare2")}

	var hosts sync.WaitGroup
	var mu sync.Mutex
	var rows []string
	recovered := 0
	for host, list := range byHost {
		hosts.Go(func() {
			t.Run(host, func(t *testing.T) {
				l.startHost(t, host)
				for _, f := range list {
					in, row := l.inject(t, f)
					mu.Lock()
					if rows = append(rows, row); in.GetState() == berthv1.Incident_resolved {
						recovered++
					}
					mu.Unlock()
				}
			})
		})
	}
	hosts.Wait()
	slices.Sort(rows)
	t.Logf("%d of %d faults were resolved without an operator\n| Condition | Host | Fault | Steps | Detected | Recovered |\n%s", recovered, len(rows), strings.Join(rows, "\n"))
	if *onlyFaults == "" && recovered*100 < 80*len(faults) {
		t.Errorf("fewer than 80%% of %d faults were resolved", len(faults))
	}
	if !t.Failed() {
		l.raiseFalseAlarm(t)
	}
	for _, before := range bystanders {
		if now := l.running(t, before.GetJob()); now.GetId() != before.GetId() {
			t.Errorf("job %s was moved off the healthy node %s", before.GetJob(), before.GetNodeName())
		}
	}
}

// inject injects a fault, and waits for its incident to be resolved or quarantined. It returns the
// incident and a row of the report.
func (l *faultLab) inject(t *testing.T, f fault) (*berthv1.Incident, string) {
	l.runService(t, f.condition, f.host)
	l.faulty.Store(f.host, uint64(math.MaxUint64))
	injected := time.Now()
	if f.condition == berthv1.ConditionBMCAlarm {
		l.shell(t, "touch m2/overheated")
	} else {
		l.on(t, f.host, f.command)
	}
	var in *berthv1.Incident
	l.await(t, "the incident of "+f.condition, func() bool {
		in = l.incident(t, f.host, f.condition)
		return in.GetState() != berthv1.Incident_open && in.GetState() != berthv1.Incident_repairing
	})
	t.Log(l.shell(t, fmt.Sprintf("berth incident status %d; berth incident logs %[1]d", in.GetId())))
	var steps []string
	for _, s := range in.GetSteps() {
		steps = append(steps, s.GetStep().GetAction())
	}
	want, outcome := berthv1.Incident_resolved, fmt.Sprintf("%.0f s", in.GetTimeToRecover().AsDuration().Seconds())
	if f.last == "quarantine" {
		want, outcome = berthv1.Incident_quarantined, "needs an operator"
	}
	if in.GetState() != want || len(steps) == 0 || steps[len(steps)-1] != f.last {
		t.Fatalf("%s is %s after %v, want %s after %s", f.condition, in.GetState(), steps, want, f.last)
	}
	if f.last != "restart" {
		l.await(t, "the service to move off "+f.host, func() bool { return strings.HasPrefix(l.running(t, f.condition).GetNodeName(), "spare") })
	}
	if want == berthv1.Incident_quarantined {
		l.repairByHand(t, f, in)
	}
	l.await(t, f.host+" to return to service", func() bool {
		n := l.node(t, f.host)
		return n.GetStatus() == berthv1.Node_ready && inService(n) && n.Condition(f.condition) == nil
	})
	l.faulty.Store(f.host, l.node(t, f.host).GetModifyRevision())
	l.shell(t, "berth job stop -detach -yes "+f.condition)
	return in, fmt.Sprintf("| `%s` | %s | %s | %s | %.0f s | %s |", f.condition, f.host, map[bool]string{true: "simulated", false: "real"}[f.simulated],
		strings.Join(steps, ", "), in.GetDetectTime().AsTime().Sub(injected).Seconds(), outcome)
}

// repairByHand does what an operator does with a quarantined node.
func (l *faultLab) repairByHand(t *testing.T, f fault, in *berthv1.Incident) {
	l.await(t, "berth node status to show the hold", func() bool {
		return regexp.MustCompile(fmt.Sprintf("held by incident %d: .*needs an operator", in.GetId())).MatchString(l.shell(t, "berth node status "+f.host))
	})
	if f.condition == berthv1.ConditionBMCAlarm {
		l.shell(t, "rm m2/overheated")
	} else {
		l.shell(t, "berth node clear "+f.host)
	}
	l.shell(t, fmt.Sprint("berth incident close ", in.GetId()))
}

// raiseFalseAlarm makes a check fail on every node, for longer than its policy waits before a drain.
// No node is marked as faulty, so the lab fails the test if one is touched.
func (l *faultLab) raiseFalseAlarm(t *testing.T) {
	const after = 30 * time.Second
	everywhere := func(command, what string, done func(*berthv1.Incident) bool) {
		for _, host := range l.hosts {
			l.on(t, host, command)
		}
		for _, host := range l.hosts {
			l.await(t, what+" on "+host, func() bool { return done(l.incident(t, host, "false-alarm")) })
		}
	}
	everywhere("touch /run/false-alarm", "a paused incident", func(in *berthv1.Incident) bool {
		return in.GetPaused() && time.Since(in.GetDetectTime().AsTime()) > after+10*time.Second
	})
	everywhere("rm /run/false-alarm", "a resolved incident without steps", func(in *berthv1.Incident) bool {
		return in.GetState() == berthv1.Incident_resolved && len(in.GetSteps()) == 0
	})
	t.Logf("a false alarm on all %d nodes drained none", len(l.hosts))
}
