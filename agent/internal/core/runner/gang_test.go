package runner

import (
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// startMember starts allocation a1 as rank 1 of a gang that has a launcher and three workers.
func startMember(n *node, job *berthv1.Job) {
	assignMember(n, job)
	n.want("a1", berthv1.Alloc_running)
}

// assignMember is like startMember, but does not expect the start to finish.
func assignMember(n *node, job *berthv1.Job) {
	job.Groups[0].Gang = true
	a := allocOf(job, "a1")
	a.Attempt = 3
	n.assign(complete(1, job, a))
	n.want("a1", berthv1.Alloc_pending)
	n.setTopic(&berthv1.Known{Topic: berthv1.GangTopic("a1"), Gang: &berthv1.GangRoster{Rank: 1, Size: 4, Members: []*berthv1.GangMember{
		{Address: "10.0.0.1", Port: 100, Launcher: true}, {Address: "10.0.0.2", Port: 101, Gpus: 4},
		{Address: "10.0.0.2", Port: 102, Gpus: 4}, {Address: "10.0.0.3", Port: 103},
	}}})
}

// wantLostMember expects allocation a1 to have failed because its task was lost.
func wantLostMember(n *node) {
	n.t.Helper()
	if a := (&berthv1.Alloc{Tasks: n.want("a1", berthv1.Alloc_failed).GetTasks()}); a.LastExit().GetType() != berthv1.EventLost {
		n.t.Errorf("the task is not reported as lost: %v", a)
	}
}

func TestGangMemberEnvironment(t *testing.T) {
	for preset, want := range map[string]map[string]string{
		"": {"BERTH_RANK": "1", "BERTH_WORLD_SIZE": "4", "BERTH_ATTEMPT": "3", "BERTH_LEADER_ADDR": "10.0.0.1", "BERTH_RENDEZVOUS_PORT": "100",
			"BERTH_HOSTFILE": "10.0.0.1\n10.0.0.2\n10.0.0.2\n10.0.0.3\n", "MASTER_ADDR": ""},
		"torchrun": {"PET_NNODES": "4", "PET_NODE_RANK": "1", "PET_MASTER_ADDR": "10.0.0.1", "MASTER_PORT": "100", "PET_NPROC_PER_NODE": "own",
			"PET_SIGNALS_TO_HANDLE": "SIGTERM,SIGINT,SIGHUP,SIGQUIT,SIGUSR2", "PET_SHUTDOWN_TIMEOUT": "120"},
		"openmpi": {"OMPI_MCA_orte_default_hostfile": "10.0.0.2 slots=8 port=101\n10.0.0.3 slots=1 port=103\n"},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t)
			n.start()
			defer n.end()
			job := jobOf(berthv1.Job_batch, map[string]map[string]any{"t": {}})
			job.Groups[0].GangPreset, job.Groups[0].Tasks[0].Env = preset, map[string]string{"PET_NPROC_PER_NODE": "own"}
			job.Groups[0].Checkpoint = &berthv1.Checkpoint{Signal: "SIGUSR2", Grace: durationpb.New(2 * time.Minute)}
			startMember(n, job)
			for name, value := range want {
				got := n.driver.task("a1/t").Env[name]
				if text, err := os.ReadFile(got); err == nil {
					got = string(text)
				}
				if got != value {
					t.Errorf("preset %q: %s is %q, want %q", preset, name, got, value)
				}
			}
		})
	}
}

func TestGangMemberFailsAfterReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		startMember(n, jobOf(berthv1.Job_batch, map[string]map[string]any{"t": {}}))
		n.reboot()
		defer n.end()
		wantLostMember(n)
	})
}

func TestGangMemberFailsAfterRebootDuringStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.fault = crashAfterStart
		n.start()
		assignMember(n, jobOf(berthv1.Job_batch, map[string]map[string]any{"t": {}}))
		n.want("a1", berthv1.Alloc_pending)
		n.reboot()
		defer n.end()
		wantLostMember(n)
	})
}

func TestMarkedExitCodesAreNotRestarted(t *testing.T) {
	for _, config := range []map[string]any{{"run_for": "1s", "exit_code": 75}, {"run_for": "1s", "exit_signal": 9}} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t)
			n.start()
			defer n.end()
			job := jobOf(berthv1.Job_batch, map[string]map[string]any{"t": config})
			job.Groups[0].Reschedule = &berthv1.ReschedulePolicy{FatalExitCodes: []uint32{137}, RetryableExitCodes: []uint32{75}}
			n.assign(complete(1, job, allocOf(job, "a1")))
			time.Sleep(time.Minute)
			if task := n.want("a1", berthv1.Alloc_failed).GetTasks()[0]; task.GetRestarts() > 0 {
				t.Errorf("%v: the task was restarted: %v", config, task)
			}
		})
	}
}

// checkpointsSent returns the times of all checkpoint events that the node has reported.
func checkpointsSent(n *node) map[time.Time]bool {
	sent := map[time.Time]bool{}
	for _, u := range n.reports.since(time.Time{}) {
		for _, e := range u.GetTasks()[0].GetEvents() {
			if e.GetType() == "checkpoint" {
				sent[e.GetTime().AsTime()] = true
			}
		}
	}
	return sent
}

// startCheckpointed starts allocation a1, which may run for 120 s and is asked for a checkpoint 30 s before a stop.
func startCheckpointed(n *node) (*berthv1.Job, *berthv1.Alloc) {
	job := jobOf(berthv1.Job_batch, map[string]map[string]any{"t": {"ignore_signal": true}})
	job.MaxRunTime, job.Groups[0].Checkpoint = durationpb.New(2*time.Minute), &berthv1.Checkpoint{Signal: "SIGUSR1", Grace: durationpb.New(30 * time.Second)}
	a := allocOf(job, "a1")
	a.CreateTime = timestamppb.Now()
	n.assign(complete(1, job, a))
	return job, a
}

func TestCheckpoint(t *testing.T) {
	for name, tc := range map[string]struct {
		desired berthv1.Alloc_Desired
		cause   berthv1.Alloc_StopCause
		// signalled is the number of signals at 80 s and at 100 s. The stop is ordered at 79 s.
		signalled [2]int
		delayed   bool
	}{
		"max_run_time": {signalled: [2]int{0, 1}, delayed: true},
		"preemption":   {desired: berthv1.Alloc_evict, signalled: [2]int{1, 1}, delayed: true},
		"drain":        {desired: berthv1.Alloc_stop, cause: berthv1.Alloc_drain_deadline, signalled: [2]int{1, 1}, delayed: true},
		"failed peer":  {desired: berthv1.Alloc_stop, cause: berthv1.Alloc_gang_failed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.start()
				defer func() { n.end() }()
				job, a := startCheckpointed(n)
				time.Sleep(79 * time.Second)
				a = a.ShallowCopy()
				a.Desired, a.StopCause = tc.desired, tc.cause
				n.assign(complete(2, job, a))
				for i, wait := range []time.Duration{time.Second, 20 * time.Second} {
					time.Sleep(wait)
					n.restart() // repeats no signal
					time.Sleep(time.Millisecond)
					if sent := checkpointsSent(n); len(sent) != tc.signalled[i] {
						t.Fatalf("check %d: sent %v, want %d signals", i, sent, tc.signalled[i])
					}
				}
				if running := n.status("a1").GetStatus() == berthv1.Alloc_running; running != tc.delayed {
					t.Fatalf("running is %v during the grace period", running)
				}
				if time.Sleep(15 * time.Second); !a.Wanted() {
					n.want("a1", berthv1.Alloc_complete)
				}
			})
		})
	}
}

// A peer that has saved its checkpoint exits at 89 s or later, and the limit is at 120 s.
func TestCheckpointOutlastsFasterPeer(t *testing.T) {
	for _, peerExit := range []time.Duration{89 * time.Second, 95 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t)
			n.start()
			defer func() { n.end() }()
			job, a := startCheckpointed(n)
			time.Sleep(peerExit)
			a = a.ShallowCopy()
			a.Desired, a.StopCause = berthv1.Alloc_stop, berthv1.Alloc_gang_failed
			n.assign(complete(2, job, a))
			time.Sleep(100*time.Second - peerExit)
			n.restart()
			time.Sleep(19 * time.Second)
			if status, sent := n.status("a1").GetStatus(), checkpointsSent(n); status != berthv1.Alloc_running || len(sent) != 1 {
				t.Fatalf("peer exit at %s: the member is %s after %d signals, want running after 1", peerExit, status, len(sent))
			}
			time.Sleep(15 * time.Second)
			n.want("a1", berthv1.Alloc_complete)
		})
	}
}

func TestNodeFaultReportsGangMemberLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		startMember(n, jobOf(berthv1.Job_batch, map[string]map[string]any{"t": {}}))
		n.m.mu.Lock()
		a := n.m.allocs["a1"]
		n.m.mu.Unlock()
		a.interrupt("Xid 79")
		events := n.want("a1", berthv1.Alloc_failed).GetTasks()[0].GetEvents()
		if !slices.ContainsFunc(events, func(e *berthv1.TaskEvent) bool { return e.GetType() == berthv1.EventLost && e.GetMessage() == "Xid 79" }) {
			t.Errorf("the task is not reported as lost: %v", events)
		}
	})
}

func TestGangMemberIsLostWithItsSupervisor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := jobOf(berthv1.Job_batch, map[string]map[string]any{"t": {"run_for": "1m"}})
		job.Groups[0].Tasks[0].Env = map[string]string{"LOST": "1"}
		startMember(n, job)
		time.Sleep(2 * time.Minute)
		wantLostMember(n)
	})
}
