package specparse

import (
	"context"
	"io"
	"os"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/heaplimit"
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

// InChild returns a function that calls parse in a child process with the given name. It must
// initialize a package-level variable, because in that child it calls parse and exits. remedy is for
// input that exceeds a limit.
func InChild[Q, R proto.Message](name, remedy string, parse func(Q) (R, error)) func(context.Context, Q) (R, error) {
	if len(os.Args) == 1 && os.Args[0] == name {
		os.Exit(serve(parse))
	}
	return func(ctx context.Context, q Q) (none R, err error) {
		result := newMessage[R]()
		if err := runChild(ctx, name, q, result, remedy); err != nil {
			return none, err
		}
		return result, nil
	}
}

func newMessage[M proto.Message]() (m M) { return m.ProtoReflect().New().Interface().(M) }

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
