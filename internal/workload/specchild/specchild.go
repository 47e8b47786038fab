// Package specchild parses the specs that API clients send in a child process, within memory and time limits.
// The HCL and YAML libraries can allocate thousands of times the size of their input, and cannot be interrupted.
package specchild

import (
	"bytes"
	"context"
	"os/exec"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/program"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxMemory   = 128 << 20
	maxChildren = 2
	timeout     = time.Minute
)

var slots = make(chan struct{}, maxChildren)

// Parser is a helper process that answers a request Q with a result R.
type Parser[Q, R proto.Message] struct {
	// Name is the name under which the process is started.
	Name string
	// Program contains the helper. If it is empty, the running executable does.
	Program program.Name
	// Remedy is for input that exceeds a limit.
	Remedy string
}

// Compose converts an uploaded Compose project to a job that has only a source.
var Compose = Parser[*berthv1.ParseJobRequest, *berthv1.Job]{
	Name: "berth-compose-parser", Program: program.Tools, Remedy: "simplify the file, or use berth job convert, which converts it locally",
}

// Call sends q to a new child, and returns its result. It waits while too many others run.
func (p Parser[Q, R]) Call(ctx context.Context, q Q) (none R, _ error) {
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-ctx.Done():
		return none, ctx.Err()
	}
	cmd, err := p.command(ctx, q)
	if err != nil {
		return none, err
	}
	out, err := cmd.Output()
	if ctx.Err() != nil {
		return none, ctx.Err()
	}
	switch cmd.ProcessState.ExitCode() {
	case exitResult:
		result := newMessage[R]()
		if err = proto.Unmarshal(out, result); err == nil {
			return result, nil
		}
	case exitProblem:
		failure := &berthv1.Problem{}
		if err = proto.Unmarshal(out, failure); err == nil {
			return none, problem.FromProto(failure)
		}
	case exitMemory:
		return none, problem.New(problem.Invalid, "text", "parsing the spec needs more than %d MiB of memory", maxMemory>>20).WithRemedy("%s", p.Remedy)
	case exitTimeout:
		return none, problem.New(problem.Invalid, "text", "parsing the spec takes longer than %s", timeout).WithRemedy("%s", p.Remedy)
	}
	return none, problem.New(problem.Internal, "text", "the spec parser failed: %w", err)
}

func (p Parser[Q, R]) command(ctx context.Context, q Q) (*exec.Cmd, error) {
	request, err := proto.Marshal(q)
	if err != nil {
		return nil, err
	}
	path := "/proc/self/exe" // runs this version even after the package was upgraded
	if p.Program != "" {
		if path, err = p.Program.Find(); err != nil {
			return nil, problem.New(problem.Internal, "", "the server cannot parse this format: %w", err)
		}
	}
	cmd := exec.CommandContext(ctx, path)
	cmd.Args = []string{p.Name}
	cmd.Env = []string{"GOMAXPROCS=2"} // the parser and its watchdog
	cmd.Stdin = bytes.NewReader(request)
	return cmd, nil
}

func newMessage[M proto.Message]() (m M) { return m.ProtoReflect().New().Interface().(M) }
