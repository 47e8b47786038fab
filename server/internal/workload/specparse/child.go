package specparse

import (
	"io"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The names under which this executable is a child.
const (
	jobChild      = "berth-spec-parser"
	resourceChild = "berth-resource-parser"
)

// The child's exit codes. The Go runtime uses 2.
const (
	exitResult  = 0 // stdout is the result
	exitFailed  = 1
	exitProblem = 3 // stdout is a Problem
	exitMemory  = 4
	exitTimeout = 5
)

func init() {
	if len(os.Args) != 1 || os.Args[0] != jobChild && os.Args[0] != resourceChild {
		return
	}
	debug.SetMemoryLimit(maxMemory * 2 / 3) // collect garbage well before the watchdog's limit is reached
	time.AfterFunc(timeout, func() { os.Exit(exitTimeout) })
	go watchMemory()
	if os.Args[0] == jobChild {
		os.Exit(parseJob())
	}
	if q := (&berthv1.ConvertResourceRequest{}); readRequest(q) {
		os.Exit(respond(convertResource(q), exitResult))
	}
	os.Exit(exitFailed)
}

// watchMemory exits the process when it exceeds maxMemory. An rlimit cannot do this: it also counts
// address space that the runtime has reserved or released.
func watchMemory() {
	samples := []metrics.Sample{
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/stacks:bytes"},
	}
	for range time.Tick(time.Millisecond) {
		metrics.Read(samples)
		if samples[0].Value.Uint64()+samples[1].Value.Uint64() > maxMemory {
			os.Exit(exitMemory)
		}
	}
}

func readRequest(q proto.Message) bool {
	request, err := io.ReadAll(os.Stdin)
	return err == nil && proto.Unmarshal(request, q) == nil
}

func parseJob() int {
	q := &berthv1.ParseJobRequest{}
	if !readRequest(q) {
		return exitFailed
	}
	job, err := jobspec.Parse([]byte(q.GetText()), jobspec.Options{
		Filename: q.GetFile(), Format: jobspec.Syntax(q.GetFormat()), Variables: q.GetVariables(),
	})
	if err != nil {
		return respond(problem.From(err).Proto(), exitProblem)
	}
	return respond(job, exitResult)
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
