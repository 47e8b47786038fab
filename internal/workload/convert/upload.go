package convert

import (
	"cmp"
	"context"
	"path"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/internal/workload/specchild"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Helper converts the Compose projects that are uploaded to a server.
var Helper = specchild.Compose.Helper(convertUpload)

// convertUpload returns a job that has only a source, because a converted spec needs a review, and
// may need fixes. Variables whose names start with "./" are the project's other files.
func convertUpload(q *berthv1.ParseJobRequest) (*berthv1.Job, error) {
	name, src := path.Base(cmp.Or(q.GetFile(), "compose.yaml")), []byte(q.GetText())
	if format.Detect(name, src) != format.Compose {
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
	result, err := Convert(context.Background(), src, opts)
	if err != nil {
		return nil, problem.New(problem.Invalid, name, "%w", err)
	}
	return &berthv1.Job{Source: &berthv1.JobSource{Format: string(jobspec.HCL), Text: string(result.Spec)}}, nil
}
