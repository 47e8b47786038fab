package slurm

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/slurm/stepd"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
	"github.com/berthd/berth/server/internal/workload/batchlimit"
	"github.com/berthd/berth/server/internal/workload/slurm/record"
)

func parse[M proto.Message](t *testing.T, text string, m M) M {
	t.Helper()
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestLocality(t *testing.T) {
	for _, c := range []struct {
		options, want string
		nvlink        bool
	}{
		{`nodes: 4 switches: 2`, `level: "switch" max_domains: 2 wait {seconds: 300}`, true},
		{`nodes: 4 switches: 1 switches_wait {seconds: 60}`, `level: "switch" max_domains: 1 wait {seconds: 60}`, false},
		{`nodes: 4 switches: 1 switches_wait {}`, ``, false},
		{`nodes: 4 segment: 2`, `level: "nvlink" segment: 2`, true},
		{`nodes: 4 segment: 2`, `level: "switch" segment: 2`, false},
		{`nodes: 1 segment: 2 switches: 1`, ``, true},
	} {
		o := parse(t, c.options, &berthv1.SlurmOptions{})
		got := cmp.Or(locality(o, func() bool { return c.nvlink }), &berthv1.Locality{})
		if err := checkLocality(o); err != nil || !proto.Equal(got, parse(t, c.want, &berthv1.Locality{})) {
			t.Errorf("%s: got %v, %v", c.options, got, err)
		}
	}
	for _, options := range []string{`nodes: 4 segment: 3`, `nodes: 4 segment: 2 switches: 1`} {
		if checkLocality(parse(t, options, &berthv1.SlurmOptions{})) == nil {
			t.Errorf("%s is accepted", options)
		}
	}
}

func TestSiteNames(t *testing.T) {
	site := map[string]string{"gpu:fast": "gpu:H100", "volta": "gpu:V100", "fpga:u250": "xilinx"}
	for options, want := range map[string]string{
		`gpus: 2 gpu_model: "fast"`:            `gpus: 2 gpu_model: "H100"`,
		`gpus: 2 gpu_model: "a100"`:            `gpus: 2 gpu_model: "a100"`,
		`gres {key: "volta" value: 2}`:         `gpus_per_node: 2 gpu_model: "V100"`,
		`gres {key: "fpga:u250" value: 1}`:     `gres {key: "xilinx" value: 1}`,
		`gpus: 1 gres {key: "volta" value: 2}`: ``,
		`gres {key: "xilinx"}`:                 ``,
	} {
		got, err := resolveGRES(parse(t, options, &berthv1.SlurmOptions{}), site)
		if (err != nil) != (want == "") || err == nil && !proto.Equal(got, parse(t, want, &berthv1.SlurmOptions{})) {
			t.Errorf("%s: got %v, %v", options, got, err)
		}
	}
}

func TestChanges(t *testing.T) {
	job := parse(t, `max_run_time {seconds: 600} slurm {options {work_dir: "/home"}}`, &berthv1.Job{})
	waiting, running := progress{waiting: true}, progress{started: true}
	for _, c := range []struct {
		request string
		p       progress
		want    string
	}{
		{`action: hold`, running, "held true, 600 s, readmit false"},
		{`action: update fields: "time_limit" options {time_limit {seconds: 60}}`, running, "held false, 60 s, readmit false"},
		{`action: update fields: "time_limit" options {time_limit {seconds: 900}}`, running, "only be reduced"},
		{`action: update fields: "time_limit"`, running, "only be reduced"},
		{`action: update fields: "time_limit" options {time_limit {seconds: -60}}`, running, "shortest"},
		{`action: update fields: "time_limit" options {time_limit {seconds: 900}}`, waiting, "900 s, readmit true"},
		{`action: update fields: "partitions"`, running, "no longer pending"},
		{`action: update fields: "begin"`, running, "no longer pending"},
		{`action: update fields: "name" options {name: "a\nb"}`, running, "control character"},
		{`action: update fields: "gpus" options {gpus: 8}`, waiting, "cannot change"},
	} {
		next, readmit, err := changed(job, c.p, caller{owner: true}, parse(t, c.request, &berthv1.ControlSlurmJobRequest{}))
		got := fmt.Sprintf("held %t, %d s, readmit %t", next.GetHeld(), next.GetMaxRunTime().GetSeconds(), readmit)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s", c.request, got)
		}
	}
}

func TestOnlyAnAdminReleasesAnAdminsHold(t *testing.T) {
	job := parse(t, `slurm {options {}}`, &berthv1.Job{})
	user, admin := caller{owner: true}, caller{admin: true}
	for i, step := range []struct {
		by                           caller
		hold, refused, held, byAdmin bool
	}{
		{by: user, hold: true, held: true},
		{by: user},
		{by: user, hold: true, held: true},
		{by: admin, hold: true, held: true, byAdmin: true},
		{by: user, hold: true, held: true, byAdmin: true},
		{by: user, refused: true, held: true, byAdmin: true},
		{by: admin},
	} {
		if err := setHold(job, step.hold, step.by); (err != nil) != step.refused || job.GetHeld() != step.held || record.HeldByAdmin(job) != step.byAdmin {
			t.Fatalf("step %d: got %v, %v", i, job, err)
		}
	}
}

func TestSignalFitsTheTimeLimit(t *testing.T) {
	for limit, want := range map[time.Duration]int64{0: 90, 2 * time.Minute: 90, 90 * time.Second: 80, time.Minute: 50} {
		job := parse(t, `groups {checkpoint {grace {seconds: 90}}} groups {}`, &berthv1.Job{})
		if fitSignal(job, limit); job.GetGroups()[0].GetCheckpoint().GetGrace().GetSeconds() != want {
			t.Errorf("%s: got %v", limit, job)
		}
	}
}

func TestSizeOfWholeNodesDoesNotMove(t *testing.T) {
	nodes := []*berthv1.SlurmNode{{Cpus: 8, MemoryMib: 8000}}
	for options, want := range map[string]bool{
		`partitions: "new"`: true, `partitions: "new" memory_mib: 100`: true, `partitions: "old" exclusive: true`: true,
		`partitions: "new" memory_mib: 0`: false, `partitions: "new" exclusive: true memory_mib: 100`: false,
	} {
		job, err := size(parse(t, options, &berthv1.SlurmOptions{}), "old", nodes)
		if err != nil {
			t.Fatal(err)
		}
		if err := checkMove(job, "old", nodes); (err == nil) != want {
			t.Errorf("%s: got %v", options, err)
		}
	}
}

func TestUnlimitedIsHonouredOrRefused(t *testing.T) {
	unlimited, finite := &berthv1.SlurmJob{}, parse(t, `options {time_limit {seconds: 7200}}`, &berthv1.SlurmJob{})
	limits := batchlimit.Limits{DefaultRunTime: time.Hour}
	if checkUnlimited(unlimited, limits) == nil {
		t.Error("no limit is accepted although a default applies")
	}
	if err := cmp.Or(checkUnlimited(finite, limits), checkUnlimited(unlimited, batchlimit.Limits{})); err != nil {
		t.Error(err)
	}
}

func TestAgentFeature(t *testing.T) {
	salloc := fmt.Sprintf(`secrets {args: "%s/salloc"}`, stepd.BinDir)
	for request, want := range map[string]string{
		`options {interactive: true} ` + salloc: "salloc",
		salloc:                                  "",
		`options {container_image: "a"}`:        "",
		`options {container_image: "a"} secrets {environment: "PYXIS_CONTAINER_WORKDIR=/w"}`: "--container-workdir",
		`options {container_image: "a"} secrets {environment: "PYXIS_CONTAINER_ENV=A"}`:      "--container-env",
		`secrets {environment: "PYXIS_CONTAINER_ENV=A"}`:                                     "",
	} {
		if got := agentFeature(parse(t, request, &berthv1.SubmitSlurmJobRequest{})); got != want {
			t.Errorf("%s: got %q, want %q", request, got, want)
		}
	}
}

func TestRunsShareAStep(t *testing.T) {
	runs := []*berthv1.SlurmRecord{
		parse(t, `start_time {seconds: 10} end_time {seconds: 20}`, &berthv1.SlurmRecord{}), parse(t, `start_time {seconds: 30}`, &berthv1.SlurmRecord{}),
	}
	attribute([]telemetry.Step{
		{Start: time.Unix(0, 0), End: time.Unix(60, 0), CPU: 40 * time.Second, PeakMiB: 5},
		{Start: time.Unix(60, 0), End: time.Unix(120, 0), CPU: 7 * time.Second, PeakMiB: 9},
	}, runs, time.Unix(70, 0))
	if runs[0].GetCpuTime().GetSeconds() != 10 || runs[0].GetMaxMemoryMib() != 5 || runs[1].GetCpuTime().GetSeconds() != 37 || runs[1].GetMaxMemoryMib() != 9 {
		t.Errorf("got %v", runs)
	}
}
