package tools

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/workload/specfile"
	"github.com/berthd/berth/internal/lib/smallfile"
	"github.com/berthd/berth/internal/workload/convert"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
)

func jobConvert(a *cli.App) *cobra.Command {
	var vars, varFiles []string
	var opts translate.Options
	var strict bool
	cmd := a.Leaf("convert FILE [FILE...]", "",
		"Reads a Nomad job (HCL) or a Compose file, and prints a Berth job spec in HCL. "+
			"Kubernetes manifests, such as the output of helm template, become jobs and resources for berth apply; name all files of an application. "+
			"If FILE is -, it is read from standard input. "+
			"Further Compose files are merged into FILE, as with docker compose -f; without them, its override file is. Settings that are not converted or need attention "+
			"are listed on standard error and marked with \"# CONVERT:\" in the spec. Each note ends with [differs] if the job behaves differently, "+
			"[step] if it needs preparation, or [info]. No server is contacted.\n"+
			"Exit codes: 0 if the spec is valid, 1 if the file cannot be read, the printed spec needs fixes or, with -strict, the job behaves differently.",
		func(ctx context.Context, args []string) (err error) {
			var src []byte
			if src, opts.Dir, err = specfile.ReadSpec(a, args[0]); err != nil {
				return err
			}
			if opts.MHzPerCore < 0 {
				return problem.New(problem.Invalid, "-mhz-per-core", "the clock rate cannot be negative")
			}
			opts.Filename, opts.Environ, opts.Namespace = args[0], a.Environ(), a.Flags.CurrentNamespace(a.Getenv)
			opts.Variables = map[string]string{}
			for _, pair := range vars {
				name, value, ok := strings.Cut(pair, "=")
				if !ok || name == "" {
					return problem.New(problem.Invalid, "-var", "%q is not name=value", pair)
				}
				opts.Variables[name] = value
			}
			for _, file := range varFiles {
				data, err := smallfile.Read(file, jobspec.MaxSource)
				if err != nil {
					return problem.New(problem.Invalid, "-var-file "+file, "cannot read the file: %w", ui.PathCause(err))
				}
				opts.VarFiles = append(opts.VarFiles, jobspec.File{Name: file, Data: data})
			}
			for _, file := range args[1:] {
				data, _, err := specfile.ReadSpec(a, file)
				if err != nil {
					return err
				}
				opts.Overrides = append(opts.Overrides, jobspec.File{Name: file, Data: data})
			}
			result, err := convert.Convert(ctx, src, opts)
			if err != nil {
				return problem.New(problem.Invalid, args[0], "%w", err)
			}
			return printConversion(a, args[0], result, strict)
		})
	cmd.Example = "  berth job convert web.nomad.hcl > web.hcl\n  berth job convert compose.yaml | berth job run -\n" +
		"  helm template shop ./chart | berth job convert - > shop.hcl"
	cmd.ValidArgsFunction = nil
	cmd.Flags().StringArrayVar(&vars, "var", nil, "set a Nomad input variable or a Compose environment variable, as `name=value`; repeatable")
	cmd.Flags().StringArrayVar(&varFiles, "var-file", nil, "read variables from a `file`: HCL for Nomad, KEY=value lines for Compose; repeatable")
	cmd.Flags().StringVar(&opts.Network, "network", "", "attach Kubernetes workloads to this existing tenant `network`, such as a project's default")
	cmd.Flags().BoolVar(&strict, "strict", false, "exit with 1 if any note is a difference in behaviour")
	cmd.Flags().IntVar(&opts.MHzPerCore, "mhz-per-core", 0,
		fmt.Sprintf("clock rate in `MHz` at which Nomad's cpu is converted to cores (default %d)", translate.DefaultMHzPerCore))
	return cmd
}

func printConversion(a *cli.App, file string, result *convert.Result, strict bool) error {
	if _, err := a.Out.Write(result.Spec); err != nil {
		return err
	}
	for _, n := range result.Notes {
		location := cmp.Or(n.File, file)
		if n.Line > 0 {
			location = fmt.Sprintf("%s:%d", location, n.Line)
		}
		fmt.Fprintf(a.Err, "%s: %s: %s [%s]\n", location, n.Path, n.Text, n.Kind)
	}
	if len(result.Notes) > 0 {
		a.Note("%s to review, marked with \"# CONVERT:\" in the spec: %s in behaviour and %s.", ui.Count(len(result.Notes), "note"),
			ui.Count(result.Count(translate.Differs), "difference"), ui.Count(result.Count(translate.Step), "step"))
	}
	if result.Invalid != nil {
		a.Note("The spec needs fixes before it can run:")
		return result.Invalid
	}
	for _, job := range result.Jobs {
		a.Warn(jobspec.Warnings(job))
	}
	if n := result.Count(translate.Differs); strict && n > 0 {
		return problem.New(problem.Invalid, file, "the converted job has %s in behaviour", ui.Count(n, "difference")).
			WithRemedy("resolve the notes that end with [differs], or convert without -strict")
	}
	return nil
}
