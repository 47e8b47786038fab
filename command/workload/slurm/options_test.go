package slurm

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOptionsAreHonouredOrRefused(t *testing.T) {
	for line, want := range map[string]string{
		"--export=NONE":                       "login_environment: true",
		"--export=A,B=1":                      "login_environment: true",
		"--get-user-env=10L":                  "login_environment: true",
		"--export=ALL,B=1":                    "",
		"--export=NIL -m block:cyclic":        "",
		"-H --switches=2@1:00:00 --segment=4": "hold: true switches: 2 switches_wait {seconds: 3600} segment: 4",
		"--switches=1@0:08":                   "switches: 1 switches_wait {seconds: 8}",
		"--switches=1@0":                      "switches: 1 switches_wait {}",
		"--gres=fpga:u250:2,gpu:a100,vf":      `gres {key: "fpga:u250" value: 2} gres {key: "vf" value: 1} gpus_per_node: 1 gpu_model: "a100"`,
		"--gres=gpu":                          "gpus_per_node: 1",
		"-d aftercorr:7":                      `dependencies {id: 7 condition: "corresponding"}`,
		"--switches=1@infinite":               "refused",
		"--switches=1@":                       "refused",
		"-m spiral":                           "refused",
		"--gpu-bind=mask_gpu:1":               "refused",
		"--propagate=MEMLOCK":                 "refused",
		"--no-container-mount-home":           "refused",
	} {
		b, warnings, err := readTestBatch("#!/bin/sh\n#SBATCH " + line)
		if want == "refused" {
			if err == nil {
				t.Errorf("%s is accepted", line)
			}
			continue
		}
		options := &berthv1.SlurmOptions{}
		if err := prototext.Unmarshal([]byte(`name: "sbatch" output: "slurm-%j.out" `+want), options); err != nil {
			t.Fatal(err)
		}
		if err != nil || warnings != "" || !proto.Equal(b.SlurmOptions, options) {
			t.Errorf("%s: got %v, %q, %v", line, b, warnings, err)
		}
	}
}

func TestGPUBinding(t *testing.T) {
	for value, want := range map[string]string{
		"none": "[4 5 6 7][4 5 6 7][4 5 6 7]", "single:2": "[4][4][5]", "verbose,per_task:2": "[4 5][6 7][4 5]", "map_gpu:3,0": "[7][4][7]",
		"map_gpu:4": "[][][]", "per_task:5": "[][][]", "closest": "[][][]",
	} {
		b, err := parseGPUBind(value)
		var got string
		for task := range uint32(3) {
			gpus, _ := b.of(task, []int{4, 5, 6, 7})
			got += fmt.Sprint(gpus)
		}
		if err != nil || got != want {
			t.Errorf("%s: got %s, %v", value, got, err)
		}
	}
}

func TestBegin(t *testing.T) {
	now := time.Date(2026, 3, 31, 14, 0, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"now+90": "2026-03-31T14:01:30", "now+1hour": "2026-03-31T15:00:00", "16:00": "2026-03-31T16:00:00", "4:30 PM": "2026-03-31T16:30:00",
		"noon": "2026-04-01T12:00:00", "midnight": "2026-04-01T00:00:00", "tomorrow": "2026-04-01T00:00:00", "2026-01-02T03:04": "2026-01-02T03:04:00",
	} {
		if got, err := parseBegin(text, now); err != nil || got.UTC().Format(timeLayout) != want {
			t.Errorf("%s: got %v, %v", text, got, err)
		}
	}
	if _, err := parseBegin("soon", now); err == nil {
		t.Error("an unknown time is accepted")
	}
}

func TestUpdate(t *testing.T) {
	for line, want := range map[string]string{
		"JobId=7 TimeLimit=1:00:00 name=x": "7 [time_limit name] <nil>", "job 7 Dependency=0": "7 [dependencies] <nil>", "job=7 Time=5": "7 [time_limit] <nil>",
		"JobId=7 NumNodes=2": "cannot update", "JobId=7": "usage", "Nice=1": "usage", "JobId=7 Nice+=5": "cannot update",
		"JobId=7 TimeLimit=+5": "7 [time_limit] <nil>", "JobId=7 time=x": "TimeLimit: use MINUTES", "JobId=7 TimeLimit+=": "TimeLimit: use MINUTES",
		"JobId=7 TimeLimit=+infinite": "TimeLimit: use a finite time", "JobId=7 TimeLimit+=-1": "TimeLimit: use a finite time",
	} {
		list, q, err := (&invocation{}).parseUpdate(strings.Fields(line))
		if got := fmt.Sprintln(list, q.GetFields(), err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s", line, got)
		}
	}
}

func TestAccountQueries(t *testing.T) {
	all := []association{{"alice", "speech", "vision", "1"}, {"alice", "vision", "vision", "2"}}
	for line, want := range map[string]string{
		"list user alice withassoc format=account%256":       "[alice] speech\nvision\n",
		"show user name=alice format=DefaultAccount":         "[alice] vision\n",
		"show assoc where user=alice format=Account,Share":   "[alice] speech|1\nvision|2\n",
		"show associations cluster=berth Format=User,Acc%20": "[] alice|speech\nalice|vision\n",
		"list cluster format=cluster":                        "[] berth\n",
		"show qos format=name,maxwall":                       "[] ",
	} {
		q, err := parseAccountQuery(strings.Fields(line))
		lines, names := q.lines(all)
		fields, fieldErr := selectFields(associationFields, names)
		var out strings.Builder
		writeTable(&out, tableStyle{noHeader: true, parsable2: true}, fields, lines)
		if got := fmt.Sprint(q.users) + " " + out.String(); err != nil || fieldErr != nil || got != want {
			t.Errorf("%s: got %q, %v, %v", line, got, err, fieldErr)
		}
	}
	for _, line := range []string{"add user bob", "show events", "show assoc partition=a"} {
		if _, err := parseAccountQuery(strings.Fields(line)); err == nil {
			t.Errorf("%s is accepted", line)
		}
	}
}

func FuzzQueriesAndTimes(f *testing.F) {
	f.Add("show assoc where user=a format=account%20")
	f.Add("JobId=7 StartTime=now+1hour")
	f.Add("NodeList:.10|,GresUsed")
	f.Fuzz(func(t *testing.T, line string) {
		_, _ = parseAccountQuery(strings.Fields(line))
		_, _, _ = (&invocation{}).parseUpdate(strings.Fields(line))
		if format, err := shortFormat(line); err == nil {
			if _, _, err := formatter(format, infoColumns("")); err != nil {
				t.Errorf("%q: %v", format, err)
			}
		}
	})
}
