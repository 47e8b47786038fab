// Package convert translates Nomad job files, Compose files and Kubernetes manifests into Berth job specs in HCL.
//
// It detects the format, and checks the result. Each format has a package, and package translate has what
// they share. The converter reads local files that the input names, and never uses the network.
package convert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/workload/convert/compose"
	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/internal/workload/convert/kube"
	"github.com/berthd/berth/internal/workload/convert/nomad"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Result is a converted spec.
type Result struct {
	Spec  []byte
	Notes []translate.Note
	// Job is the parsed Spec of a Nomad job or Compose file.
	Job *berthv1.Job
	// Jobs holds all jobs of a valid Spec. That of a Kubernetes manifest also declares other objects.
	Jobs []*berthv1.Job
	// Invalid lists the errors to fix manually.
	Invalid error
}

// Convert translates src. It returns an error if src cannot be read in any of the formats.
func Convert(ctx context.Context, src []byte, opts translate.Options) (*Result, error) {
	if len(src) > jobspec.MaxSource {
		return nil, fmt.Errorf("the file is larger than %d MiB", jobspec.MaxSource>>20)
	}
	src, err := format.Normalize(src)
	if err != nil {
		return nil, err
	}
	from, err := format.ToConvert(src)
	if err != nil {
		return nil, err
	}
	var t translation
	switch in := (input{src, opts}); {
	case from == format.Kubernetes:
		t, err = in.translate(ctx, kube.Convert)
	case opts.Network != "":
		err = errors.New("-network applies only to Kubernetes manifests")
	case from == format.Compose:
		t, err = in.translate(ctx, compose.Convert)
	case len(opts.Overrides) > 0:
		err = errors.New("only Compose files and Kubernetes manifests can be merged; convert one Nomad job at a time")
	default:
		t, err = in.translate(ctx, nomad.Convert)
	}
	if err != nil {
		return nil, err
	}
	r := &Result{Spec: t.Spec, Notes: t.Notes}
	if from == format.Kubernetes {
		r.Jobs, r.Invalid = translate.CheckDocuments(r.Spec)
		return r, nil
	}
	r.Job, r.Invalid = jobspec.Parse(r.Spec, jobspec.Options{Filename: "output", Format: jobspec.HCL, Variables: t.Required})
	if r.Job != nil {
		r.Job.Source = &berthv1.JobSource{Format: string(jobspec.HCL), Text: string(r.Spec)}
		r.Jobs = []*berthv1.Job{r.Job}
	}
	return r, nil
}

// input is a normalized file and its options.
type input struct {
	Source  []byte
	Options translate.Options
}

// translation is a spec that has not been checked yet.
type translation struct {
	Spec  []byte
	Notes []translate.Note
	// Required holds placeholders for the variables without a default.
	Required map[string]string
}

func (in input) translate(ctx context.Context, convert func(context.Context, *translate.Converter, []byte) error) (translation, error) {
	c := &translate.Converter{Opts: in.Options, File: &translate.Block{}, Required: map[string]string{}, Noted: map[string]bool{}}
	if err := convert(ctx, c, in.Source); err != nil {
		return translation{}, err
	}
	slices.SortStableFunc(c.Notes, func(a, b translate.Note) int { return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line)) })
	spec := c.File.Format()
	for _, comment := range c.Suggested {
		spec = append(spec, "\n"+comment...)
	}
	return translation{spec, c.Notes, c.Required}, nil
}

// Count returns the number of notes of a kind.
func (r *Result) Count(kind translate.Kind) (n int) {
	for _, note := range r.Notes {
		if note.Kind == kind {
			n++
		}
	}
	return n
}
