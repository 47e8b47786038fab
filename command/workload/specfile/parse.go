package specfile

import (
	"path/filepath"
	"strings"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/smallfile"
	"github.com/berthd/berth/internal/workload/unixuser"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// variablePrefix marks environment variables that set spec variables.
const variablePrefix = "BERTH_VAR_"

// SpecOptions returns the variables from the flags and the environment.
func SpecOptions(a *cli.App, dir string, f *SpecFlags) (jobspec.Options, error) {
	opts := jobspec.Options{Dir: dir, Variables: map[string]string{}, EnvVariables: map[string]string{}}
	for _, pair := range f.Vars {
		key, value, ok := strings.Cut(pair, "=")
		if !ok || key == "" {
			return opts, problem.New(problem.Invalid, "-var", "expected name=value, got %q", pair)
		}
		opts.Variables[key] = value
	}
	for _, file := range f.VarFiles {
		data, err := smallfile.Read(file, jobspec.MaxSource)
		if err != nil {
			return opts, problem.New(problem.Invalid, "-var-file "+file, "cannot read the file: %w", ui.PathCause(err))
		}
		opts.VarFiles = append(opts.VarFiles, jobspec.File{Name: file, Data: data})
	}
	for _, pair := range a.Environ() {
		if key, value, _ := strings.Cut(pair, "="); strings.HasPrefix(key, variablePrefix) {
			opts.EnvVariables[strings.TrimPrefix(key, variablePrefix)] = value
		}
	}
	return opts, nil
}

// ParseSpec parses a job spec, with variables from the flags and the environment.
func ParseSpec(a *cli.App, name, dir string, src []byte, f *SpecFlags) (*berthv1.Job, error) {
	opts, err := SpecOptions(a, dir, f)
	if err != nil {
		return nil, err
	}
	if opts.Filename = name; name == "-" {
		opts.Filename = "stdin"
	}
	job, err := jobspec.Parse(src, opts)
	if err != nil {
		return nil, err
	}
	if job.GetRunAsSubmitter() {
		job.UnixUser, _ = unixuser.Local() // only a cluster without access control uses it, and refuses root itself
	}
	job.Source = &berthv1.JobSource{Format: formatOf(name), Text: string(src), File: filepath.Base(opts.Filename), Variables: opts.Variables}
	return job, nil
}

// formatOf returns the spec format for a file name, or "" if it must be detected from the content.
func formatOf(name string) string {
	switch ext := strings.TrimPrefix(strings.ToLower(filepath.Ext(name)), "."); ext {
	case "hcl", "json", "yaml":
		return ext
	case "yml":
		return "yaml"
	}
	return ""
}

// formatSpec returns a spec in canonical format.
func formatSpec(name string, src []byte) ([]byte, error) {
	if name == "-" {
		name = "stdin.hcl"
	}
	return jobspec.Format(src, name)
}
