package specfile

import (
	"errors"

	"al.essio.dev/pkg/shellescape"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
)

// SuggestConvert points to job convert if src is a Nomad job, a Compose file or a Kubernetes
// manifest. It returns the error to report in place of parseErr, which may be nil.
func SuggestConvert(a *cli.App, name string, src []byte, parseErr error) error {
	var specErrs *jobspec.Errors
	from := format.Detect(name, src)
	switch {
	case from == "" || from == format.Kubernetes && parseErr == nil:
	case from == format.Kubernetes:
		return problem.New(problem.Invalid, name, "the file is a %s, not a job spec", from).
			WithRemedy("convert it with: berth job convert %s > app.hcl, and then run: berth apply -f app.hcl", shellescape.Quote(name))
	case parseErr == nil:
		a.Note("Warning: %s looks like a %s, but is read as a Berth spec, in which units and defaults differ. To convert it, run: berth job convert %s",
			name, from, shellescape.Quote(name))
	case errors.As(parseErr, &specErrs):
		first := specErrs.Diagnostics[0]
		return problem.New(problem.Invalid, first.Place(), "%s; the file looks like a %s", first.Summary, from).
			WithRemedy("convert it with: berth job convert %s", shellescape.Quote(name))
	}
	return parseErr
}
