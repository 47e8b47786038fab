package specchild

import (
	"io"
	"os"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/heaplimit"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/problem"
)

// The child's exit codes. The Go runtime uses 2.
const (
	exitResult  = 0 // stdout is the result
	exitFailed  = 1
	exitProblem = 3 // stdout is a Problem
	exitMemory  = heaplimit.ExitCode
	exitTimeout = 5
)

// Helper returns the child, which calls parse.
func (p Parser[Q, R]) Helper(parse func(Q) (R, error)) reexec.Process {
	return reexec.Named(p.Name, func() int { return serve(parse) })
}

// serve answers the request on standard input, and returns the exit code.
func serve[Q, R proto.Message](parse func(Q) (R, error)) int {
	heaplimit.Set(maxMemory)
	time.AfterFunc(timeout, func() { os.Exit(exitTimeout) })
	q := newMessage[Q]()
	if request, err := io.ReadAll(os.Stdin); err != nil || proto.Unmarshal(request, q) != nil {
		return exitFailed
	}
	result, err := parse(q)
	if err != nil {
		return respond(problem.From(err).Proto(), exitProblem)
	}
	return respond(result, exitResult)
}

func respond(m proto.Message, code int) int {
	out, err := proto.Marshal(m)
	if err == nil {
		_, err = os.Stdout.Write(out)
	}
	if err != nil {
		return exitFailed
	}
	return code
}
