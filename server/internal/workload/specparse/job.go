package specparse

import (
	"cmp"
	"context"
	"path"
	"strings"

	"github.com/berthd/berth/internal/workload/convert"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Parse returns the job that a request describes, with its source.
var Parse = InChild("berth-spec-parser", "simplify the spec, or submit it with berth job run, which parses it locally", parseJob)

func parseJob(q *berthv1.ParseJobRequest) (*berthv1.Job, error) {
	if q.GetFormat() == "compose" {
		return convertCompose(q)
	}
	job, err := jobspec.Parse([]byte(q.GetText()), jobspec.Options{
		Filename: q.GetFile(), Format: jobspec.Syntax(q.GetFormat()), Variables: q.GetVariables(),
	})
	if err != nil {
		return nil, err
	}
	job.Source = &berthv1.JobSource{Format: q.GetFormat(), Text: q.GetText(), File: q.GetFile(), Variables: q.GetVariables()}
	return job, nil
}

// convertCompose returns a job that has only a source, because a converted spec needs a review, and
// may need fixes. Variables whose names start with "./" are the project's other files.
func convertCompose(q *berthv1.ParseJobRequest) (*berthv1.Job, error) {
	name, src := path.Base(cmp.Or(q.GetFile(), "compose.yaml")), []byte(q.GetText())
	if convert.Detect(name, src) != convert.Compose {
		return nil, problem.New(problem.Invalid, "text", "%.80q is not a Compose file: it has no top-level key services", name).
			WithRemedy("for a Dockerfile, run docker build and docker save, and upload the archive as a container image")
	}
	opts := translate.Options{
		Filename: name, Namespace: q.GetVariables()["BERTH_NAMESPACE"], Variables: map[string]string{}, Uploaded: map[string][]byte{},
		Dir: path.Join("/srv", translate.DNSLabel(cmp.Or(q.GetVariables()["COMPOSE_PROJECT_NAME"], "app"))),
	}
	for key, value := range q.GetVariables() {
		if strings.HasPrefix(key, "./") {
			opts.Uploaded[path.Join(opts.Dir, key)] = []byte(value)
		} else {
			opts.Variables[key] = value
		}
	}
	result, err := convert.Convert(context.Background(), src, opts)
	if err != nil {
		return nil, problem.New(problem.Invalid, name, "%w", err)
	}
	return &berthv1.Job{Source: &berthv1.JobSource{Format: string(jobspec.HCL), Text: string(result.Spec)}}, nil
}
