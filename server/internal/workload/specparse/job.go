// Package specparse parses the jobs and resources that API clients send, in the child processes of package specchild.
package specparse

import (
	"context"

	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/workload/specchild"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Helpers are the child processes.
var Helpers = []reexec.Process{jobParser.Helper(parseJob), resourceParser.Helper(convertResource)}

var jobParser = specchild.Parser[*berthv1.ParseJobRequest, *berthv1.Job]{
	Name: "berth-spec-parser", Remedy: "simplify the spec, or submit it with berth job run, which parses it locally",
}

// Parse returns the job that a request describes, with its source.
func Parse(ctx context.Context, q *berthv1.ParseJobRequest) (*berthv1.Job, error) {
	if q.GetFormat() == "compose" {
		return specchild.Compose.Call(ctx, q)
	}
	return jobParser.Call(ctx, q)
}

// parseJob runs in the child.
func parseJob(q *berthv1.ParseJobRequest) (*berthv1.Job, error) {
	job, err := jobspec.Parse([]byte(q.GetText()), jobspec.Options{
		Filename: q.GetFile(), Format: jobspec.Syntax(q.GetFormat()), Variables: q.GetVariables(),
	})
	if err != nil {
		return nil, err
	}
	job.Source = &berthv1.JobSource{Format: q.GetFormat(), Text: q.GetText(), File: q.GetFile(), Variables: q.GetVariables()}
	return job, nil
}
