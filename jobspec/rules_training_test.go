package jobspec

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func trainingSpec(job, group string) []byte {
	return fmt.Appendf(nil, "job \"j\" {\n%s\ngroup \"g\" {\n%s\ntask \"t\" { driver = \"mock\" }\n}\n}\n", job, group)
}

func TestTrainingRules(t *testing.T) {
	const batch = "type = \"batch\"\n"
	for _, tc := range []struct{ job, group, want string }{
		{batch + `result_group = "g"` + "\n" + `depends_on "a" {}`, "max_parallel = 2\ncheckpoint {}\nreschedule { fatal_exit_codes = [2, 137] }", ""},
		{"", "gang = true\ngang_restart = true\ngang_preset = \"torchrun\"", ""},
		{batch + "gang = true\nlocality {\nlevel = \"nvlink\"\nsegment = 2\n}", "count = 4", ""},
		{"", "gang = true\nlocality {\nlevel = \"switch\"\nwait = \"1h\"\n}", ""},
		{`locality { level = "switch" }`, "gang = true", "locality needs a gang"},
		{"", `locality { level = "switch" }`, "locality needs a gang"},
		{"gang = true", `locality { level = "switch" }`, "a group cannot have a locality"},
		{batch, "gang = true\ncount = 3\nlocality {\nlevel = \"switch\"\nsegment = 2\n}", "not a multiple of the segment"},
		{"", "gang = true\nlocality {\nlevel = \"switch\"\nsegment = 1\n}", "replaced together"},
		{"", "gang = true\nlocality {\nlevel = \"switch\"\nwait = \"0s\"\n}", "wait must be positive"},
		{"gang_restart = true", "", "gang_restart needs a gang"},
		{"", "gang_restart = true", "gang_restart needs a gang"},
		{"gang = true", "gang_restart = true", "a group cannot set gang_restart"},
		{"", `gang_preset = "openmpi"`, "gang_preset needs a gang"},
		{"gang = true", "gang_preset = \"openmpi\"\nnetwork { mode = \"none\" }", "cannot reach each other"},
		{`result_group = "g"`, "", "a service job cannot have a result_group"},
		{batch + `result_group = "h"`, "", `the job has no group "h"`},
		{batch + `result_group = "g"`, "count = 0", "has no instances"},
		{`depends_on "a" {}`, "", "a service job cannot have depends_on"},
		{batch + `depends_on "j" {}`, "", "cannot depend on itself"},
		{batch + `depends_on "a b" {}`, "", "invalid job name"},
		{"", "max_parallel = 2", "only the groups of a batch job"},
		{batch, "gang = true\nmax_parallel = 2", "a gang cannot have max_parallel"},
		{"", `checkpoint { signal = "SIGUSR3" }`, "not a known signal"},
		{"", `checkpoint { signal = "SIGKILL" }`, "cannot handle SIGKILL"},
		{"", `checkpoint { grace = "2h" }`, "at most 1h"},
		{batch + `max_run_time = "1m"`, "checkpoint {}", "shorter than max_run_time"},
		{"", "reschedule { fatal_exit_codes = [0] }", "invalid exit code 0"},
		{"", "reschedule { retryable_exit_codes = [256] }", "invalid exit code 256"},
		{"", "reschedule {\nfatal_exit_codes = [3]\nretryable_exit_codes = [3]\n}", "both fatal and retryable"},
	} {
		_, err := Parse(trainingSpec(tc.job, tc.group), Options{Filename: "j.hcl"})
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%q, %q: got %v, want %q", tc.job, tc.group, err, tc.want)
		}
	}
}

func TestGangDefaults(t *testing.T) {
	const second = "group \"h\" {\nrestart { attempts = 2 }\nreschedule { attempts = 7 }\ntask \"t\" { driver = \"mock\" }\n}"
	job, err := Parse(trainingSpec("type = \"batch\"\ngang = true\n"+second, ""), Options{Filename: "j.hcl"})
	if err != nil {
		t.Fatal(err)
	}
	job = Canonicalize(job)
	g, h := job.GroupNamed("g"), job.GroupNamed("h")
	if g.GetRestart().GetAttempts() != 0 || h.GetRestart().GetAttempts() != 2 || g.GetReschedule().GetAttempts() != 7 {
		t.Errorf("g restarts %v and is rescheduled %v; h restarts %v", g.GetRestart(), g.GetReschedule(), h.GetRestart())
	}
	if !proto.Equal(job, Canonicalize(job)) {
		t.Error("Canonicalize is not idempotent")
	}
}

// validTraining repairs the gang, checkpoint, array and dependency settings of a generated job.
func validTraining(job *berthv1.Job) {
	batch := job.Type == berthv1.Job_batch
	job.GangRestart = job.GangRestart && job.Gang
	if job.ResultGroup != "" {
		if job.ResultGroup = job.Groups[0].Name; !batch || groupCount(job.Groups[0]) == 0 {
			job.ResultGroup = ""
		}
	}
	if !batch {
		job.DependsOn = nil
	}
	for i, d := range job.DependsOn {
		d.Job = fmt.Sprint("other-", i)
	}
	validLocality := func(l *berthv1.Locality, gang bool) *berthv1.Locality {
		if l == nil || !gang || job.Scheduler != "" {
			return nil
		}
		l.Segment, l.Wait = 0, durationpb.New(time.Minute)
		return l
	}
	job.Locality = validLocality(job.Locality, job.Gang)
	for _, g := range job.Groups {
		g.Locality = validLocality(g.Locality, g.Gang && !job.Gang)
		g.GangRestart = g.GangRestart && g.Gang && !job.Gang
		g.BestEffort = false // excludes most other fields; TestBestEffort covers it
		if !job.IsGang(g) {
			g.GangPreset = ""
		}
		if !batch || job.IsGang(g) {
			g.MaxParallel = 0
		}
		if slices.ContainsFunc(g.Tasks, func(t *berthv1.Task) bool { return t.HasNetworkStack() || t.Driver == "metal" }) {
			g.Checkpoint = nil
		}
		if !g.HasPersistentDisks() || g.MetalTask() != nil {
			g.Backup = nil
		} else if g.Backup != nil {
			g.Backup.Schedule = "0 2 * * *"
		}
		if c := g.Checkpoint; c != nil {
			c.Signal, c.Grace = "SIGUSR2", durationpb.New(time.Second/2)
		}
		if p := g.Reschedule; p != nil {
			for i := range p.FatalExitCodes {
				p.FatalExitCodes[i] = uint32(1 + i)
			}
			for i := range p.RetryableExitCodes {
				p.RetryableExitCodes[i] = uint32(100 + i)
			}
		}
	}
}
