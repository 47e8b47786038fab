package slurm

import (
	"io"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/command/internal/cli"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func readTestBatch(script string, args ...string) (_ *batchRequest, warnings string, _ error) {
	var stderr strings.Builder
	streams := cli.Streams{In: strings.NewReader(script), Out: io.Discard, Err: &stderr, Getenv: func(string) string { return "" }}
	b, _, err := (&invocation{App: &cli.App{Streams: streams}, name: "sbatch"}).readBatch(args)
	return b, stderr.String(), err
}

func TestDirectives(t *testing.T) {
	b, warnings, err := readTestBatch("\ufeff"+`#!/bin/bash
#SBATCH -J "a b" --err=e # comment
##SBATCH -N 9
#SBATCH --gres gpu:a100:2 -c4 --mem-per-cpu=1G --qos=high
echo
#SBATCH -N 3
`, "--mem=2G")
	want := &berthv1.SlurmOptions{}
	if err := prototext.Unmarshal([]byte(`name: "a b" error: "e" output: "slurm-%j.out" gpus_per_node: 2 gpu_model: "a100" cpus_per_task: 4 memory_mib: 2048`), want); err != nil {
		t.Fatal(err)
	}
	if err != nil || !proto.Equal(b.SlurmOptions, want) {
		t.Fatalf("got %v, %v", b, err)
	}
	if !strings.Contains(warnings, "--qos is ignored") || !strings.Contains(warnings, "line 6") {
		t.Errorf("warnings: %q", warnings)
	}
}

func TestRefusedScripts(t *testing.T) {
	for script, want := range map[string]string{
		"#!/bin/sh\r\ntrue\r\n":                        "line breaks",
		"\xff\xfe#\x00!\x00":                           "UTF-16",
		"true\n":                                       "must start with #!",
		"#!/bin/sh\n#SBATCH --gres=fpga:70000\n":       "line 2: invalid --gres",
		"#!/bin/sh\n#SBATCH --job-name=my job\n":       "sbatch: line 2",
		"#!" + strings.Repeat("x", maxScript):          "larger than 1 MiB",
		"#!/bin/sh\n#SBATCH --tpus=1\n":                "unrecognized option",
		"#!/bin/sh\n#SBATCH --licenses=x\n":            "not supported",
		"#!/bin/sh\n#SBATCH \u2013mem=1G\n":            "is not an option",
		"#!/bin/sh\n#SBATCH --mem=1 --mem-per-cpu=1\n": "mutually exclusive",
	} {
		if _, _, err := readTestBatch(script); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80q: got %v, want %q", script, err, want)
		}
	}
}

func FuzzDirectives(f *testing.F) {
	f.Add(`-J 'a b' -N2-3 --gres=gpu:x -C (a|b)&c -d afterok:1 --signal=B:10@5 -a 1-3 -w n[1-2] -b noon --switches=1@5 --gpu-bind=single:1 # x`)
	f.Fuzz(func(t *testing.T, line string) {
		if b, _, err := readTestBatch("#!/bin/sh\n#SBATCH " + line); err == nil && b.GetOutput() == "" {
			t.Error("an accepted script has no output file")
		}
	})
}

func TestAccountsAndReservationsAreFolded(t *testing.T) {
	r := newRequest()
	if _, err := getopt(r.options(&invocation{}), []string{"-A", "Project_2001:default", "--reservation=ta060_170", "--gres=mic:0"}, false); err != nil {
		t.Fatal(err)
	}
	if r.account != "project-2001-default" || r.GetReservation() != "ta060-170" {
		t.Errorf("got %q and %q", r.account, r.GetReservation())
	}
}

func TestStepWithAnImageWarns(t *testing.T) {
	for script, want := range map[string]bool{
		"srun -n 2 \\\n --container-image=a true":                    true,
		"# srun --container-image=a true":                            false,
		"#SBATCH --container-image=a\nsrun --container-image=a true": false,
	} {
		if _, warnings, err := readTestBatch("#!/bin/sh\n" + script); err != nil || (warnings != "") != want {
			t.Errorf("%q: got %q, %v", script, warnings, err)
		}
	}
}
