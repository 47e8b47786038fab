// Package specparse parses the job specs that API clients send, within memory and time limits.
//
// The HCL and YAML libraries can allocate thousands of times the size of their input, and cannot be
// interrupted. Each spec is therefore parsed in a child process: this executable, started under a
// name that the package's init function recognizes. Package api is the only caller.
package specparse

import (
	"bytes"
	"context"
	"os/exec"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxMemory   = 128 << 20
	maxChildren = 2
	timeout     = time.Minute
)

var slots = make(chan struct{}, maxChildren)

// Parse returns the job that q describes. It waits while maxChildren other specs are being parsed.
func Parse(ctx context.Context, q *berthv1.ParseJobRequest) (*berthv1.Job, error) {
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	cmd, err := command(ctx, q)
	if err != nil {
		return nil, err
	}
	out, err := cmd.Output()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	const remedy = "simplify the spec, or submit it with berth job run, which parses it locally"
	switch cmd.ProcessState.ExitCode() {
	case exitJob:
		job := &berthv1.Job{}
		return job, proto.Unmarshal(out, job)
	case exitProblem:
		p := &berthv1.Problem{}
		if err = proto.Unmarshal(out, p); err == nil {
			return nil, problem.FromProto(p)
		}
	case exitMemory:
		return nil, problem.New(problem.Invalid, "text", "parsing the spec needs more than %d MiB of memory", maxMemory>>20).WithRemedy(remedy)
	case exitTimeout:
		return nil, problem.New(problem.Invalid, "text", "parsing the spec takes longer than %s", timeout).WithRemedy(remedy)
	}
	return nil, problem.New(problem.Internal, "text", "the spec parser failed: %w", err)
}

func command(ctx context.Context, q *berthv1.ParseJobRequest) (*exec.Cmd, error) {
	request, err := proto.Marshal(q)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe") // runs this version even after the package was upgraded
	cmd.Args = []string{childName}
	cmd.Env = []string{"GOMAXPROCS=2"} // the parser and its watchdog
	cmd.Stdin = bytes.NewReader(request)
	return cmd, nil
}
