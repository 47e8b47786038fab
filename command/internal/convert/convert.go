// Package convert translates Nomad job files, Compose files and Kubernetes manifests into Berth job specs in HCL.
//
// A reader turns the input into a tree of nodes, and the translation marks each node that it
// uses. Every node that remains unmarked is reported as a Note and as a comment in the output,
// so no setting is dropped silently. Defaults that differ from Berth's are written out. The package reads local files that the input names, and
// never uses the network. The Nomad translation follows Nomad's public documentation.
package convert

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DefaultMHzPerCore maps one MHz to one millicore.
const DefaultMHzPerCore = 1000

// Options configures Convert.
type Options struct {
	// Filename is used in errors and to detect the format.
	Filename string
	// Dir is the base of relative paths in the input. If it is empty, a Nomad job cannot read
	// files, and a Compose file uses the working directory but not its .env.
	Dir string
	// Variables sets Nomad's input variables, or overrides the environment of a Compose file.
	Variables map[string]string
	// VarFiles holds files of variables: HCL attributes for Nomad, or KEY=value lines for Compose.
	// Variables overrides them.
	VarFiles []jobspec.File
	// Overrides holds Compose files to merge into the input, in order. They replace its override file.
	// For Kubernetes, it holds further manifests.
	Overrides []jobspec.File
	// Environ holds KEY=value entries, for NOMAD_VAR_* and for Compose interpolation.
	Environ []string
	// Namespace is the namespace of a Compose application, and of Kubernetes objects that have none. The default is "default".
	Namespace string
	// MHzPerCore is the clock rate for converting Nomad's cpu setting to cores. The default is
	// DefaultMHzPerCore.
	MHzPerCore int
}

// Result is a converted spec.
type Result struct {
	Spec  []byte
	Notes []Note
	// Job is the parsed Spec of a Nomad job or Compose file.
	Job *berthv1.Job
	// Jobs holds all jobs of a valid Spec. That of a Kubernetes manifest also declares other objects.
	Jobs []*berthv1.Job
	// Invalid lists the errors to fix manually.
	Invalid error
}

// Convert translates src. It returns an error if src cannot be read in any of the formats.
func Convert(ctx context.Context, src []byte, opts Options) (*Result, error) {
	if len(src) > jobspec.MaxSource {
		return nil, fmt.Errorf("the file is larger than %d MiB", jobspec.MaxSource>>20)
	}
	src = normalize(src)
	format, err := formatToConvert(src)
	if err != nil {
		return nil, err
	}
	translate := convertNomad
	switch {
	case format == Compose:
		translate = convertCompose
	case format == Kubernetes:
		translate = convertKubernetes
	case len(opts.Overrides) > 0:
		return nil, errors.New("only Compose files and Kubernetes manifests can be merged; convert one Nomad job at a time")
	}
	c := &converter{opts: opts, file: &block{}, required: map[string]string{}, noted: map[string]bool{}}
	if err := translate(ctx, c, src); err != nil {
		return nil, err
	}
	slices.SortStableFunc(c.notes, func(a, b Note) int { return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line)) })
	r := &Result{Spec: c.file.format(), Notes: c.notes}
	for _, comment := range c.suggested {
		r.Spec = append(r.Spec, "\n"+comment...)
	}
	if format == Kubernetes {
		r.Jobs, r.Invalid = checkDocuments(r.Spec)
		return r, nil
	}
	r.Job, r.Invalid = jobspec.Parse(r.Spec, jobspec.Options{Filename: "output", Format: jobspec.HCL, Variables: c.required})
	if r.Job != nil {
		r.Job.Source = &berthv1.JobSource{Format: string(jobspec.HCL), Text: string(r.Spec)}
		r.Jobs = []*berthv1.Job{r.Job}
	}
	return r, nil
}

// Count returns the number of notes of a kind.
func (r *Result) Count(kind Kind) (n int) {
	for _, note := range r.Notes {
		if note.Kind == kind {
			n++
		}
	}
	return n
}

// converter holds the state that all translations share.
type converter struct {
	opts  Options
	file  *block
	notes []Note
	// required holds placeholder values for variables without a default, to validate the output.
	required map[string]string
	noted    map[string]bool
	// suggested holds the resources that are printed as comments after the job.
	suggested []string
	// balancer collects the routes of labels and tags.
	balancer balancer
	// ignoreSocket is set while a task is converted whose use of a runtime's socket a step replaces.
	ignoreSocket bool
}

var (
	notInName  = regexp.MustCompile(`[^A-Za-z0-9._-]+`)
	notInLabel = regexp.MustCompile(`[^a-z0-9-]+`)
	notInEnv   = regexp.MustCompile(`[^A-Z0-9]`)
)

const maxName = 63

// validName returns the closest valid name of a job, group, task, port or volume.
func validName(name string, limit int) string {
	name = strings.TrimLeft(notInName.ReplaceAllString(name, "-"), "._-")
	return cmp.Or(strings.TrimRight(name[:min(len(name), limit)], "._-"), "unnamed")
}

// volumeName is like validName, but ends a name that is too long with a hash, so that volumes
// with a common prefix stay distinct.
func volumeName(name string) string { return hashedName(name, maxName) }

// hashedName is volumeName with another limit.
func hashedName(name string, limit int) string {
	if len(name) <= limit {
		return validName(name, limit)
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%s-%x", validName(name, limit-9), sum[:4])
}

// dnsLabel returns the closest valid service name.
func dnsLabel(name string) string {
	return validName(notInLabel.ReplaceAllString(strings.ToLower(name), "-"), maxName)
}

// envName returns a port or meta key as it appears in BERTH_ variables.
func envName(name string) string { return notInEnv.ReplaceAllString(strings.ToUpper(name), "_") }

// nameSet generates unique names.
type nameSet map[string]int

func (s nameSet) add(name string) string {
	for base := name; s[name] > 0; {
		s[base]++
		name = fmt.Sprintf("%s-%d", validName(base, maxName-8), s[base])
	}
	s[name]++
	return name
}
