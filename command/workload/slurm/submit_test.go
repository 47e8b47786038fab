package slurm

import (
	"io"
	"strings"
	"testing"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOptionsAreRefusedOnlyIfTheJobWouldNotice(t *testing.T) {
	c := &invocation{App: &cli.App{Streams: cli.Streams{Err: io.Discard}}}
	for line, want := range map[string]bool{
		"-m cyclic -N1 -n4": true, "-m cyclic -N2": true, "-m plane=2 -N2 -n2": true, "-m block:cyclic -N2 -n4": true,
		"-m cyclic -N2 -n4": false, "-m arbitrary -N2": false, "-m block,Pack -N2 -n4": false,
		"--gpu-bind=closest": true, "--gpu-bind=verbose,closest -N2 -G2": true, "--gpu-bind=closest -N1 -G2": false,
		"--mpi=pmix -N1": true, "--mpi=none -N2": true, "--mpi=pmi2 -N2": false, "--mpi=pmix -N1 -n2": false,
	} {
		r, submitted := &runRequest{request: newRequest()}, false
		if _, err := c.parse(r.options(c), strings.Fields(line), false); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		_, err := r.send(&berthv1.SubmitSlurmJobRequest{Options: r.SlurmOptions}, c.warn, func(q *berthv1.SubmitSlurmJobRequest) (*berthv1.SubmitSlurmJobResponse, error) {
			submitted = submitted || !q.GetTestOnly()
			return &berthv1.SubmitSlurmJobResponse{Spec: &berthv1.Job{Slurm: &berthv1.SlurmJob{Options: q.GetOptions()}}}, nil
		})
		if (err == nil) != want || submitted != want {
			t.Errorf("%s: got %v, submitted %t", line, err, submitted)
		}
	}
}

func TestOldClusterRunsWithoutAnImpliedLogin(t *testing.T) {
	oldCluster := func(q *berthv1.SubmitSlurmJobRequest) (*berthv1.SubmitSlurmJobResponse, error) {
		if need := berthv1.RequirementOf(q); need.Level > 4 {
			return nil, problem.New(problem.Unsupported, "", "%s needs feature level %d", need.Feature, need.Level)
		}
		return &berthv1.SubmitSlurmJobResponse{}, nil
	}
	for line, want := range map[string]bool{"--export=NONE": true, "--export=A": true, "--export=NONE --get-user-env": false, "--export=NONE --hold": false} {
		b, _, err := readTestBatch("#!/bin/sh\n#SBATCH " + line)
		if err != nil {
			t.Fatal(err)
		}
		warned := false
		_, err = b.send(&berthv1.SubmitSlurmJobRequest{Options: b.SlurmOptions}, func(string, ...any) { warned = true }, oldCluster)
		if (err == nil) != want || warned != want {
			t.Errorf("%s: got %v, warned %t", line, err, warned)
		}
	}
}

func TestContainerOptionsAreNotInherited(t *testing.T) {
	r, env := newRequest(), slurm.Env{slurm.ContainerDirVariable: "/outer", slurm.ContainerEnvVariable: "A"}
	r.ContainerImage, r.containerEnv = "image", "B"
	if err := r.addContainer(env, "/home"); err != nil || len(env) != 1 || env[slurm.ContainerEnvVariable] != "B" {
		t.Errorf("got %v, %v", env, err)
	}
}
