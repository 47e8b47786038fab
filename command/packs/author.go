package packs

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The commands in this file need no server, except to show a published pack.

func packCommand(name string) problem.Command { return problem.Command("berth pack " + name) }

// sourceLeaf returns a command whose first argument is a source.
func (a *app) sourceLeaf(use, short, long string, do func(context.Context, *sourceFlags, *pack.Pack, []string) error) *cobra.Command {
	var source sourceFlags
	cmd := a.Leaf(use, short, strings.TrimSpace(localSourceHelp+"\n"+long), func(ctx context.Context, args []string) error {
		p, _, err := source.fetch(ctx, args[0])
		if err != nil {
			return err
		}
		return do(ctx, &source, p, args)
	})
	source.register(cmd)
	cmd.ValidArgsFunction = cli.CompleteAnyFile
	return cmd
}

func (a *app) initialize() *cobra.Command {
	return a.Leaf("init DIRECTORY", "Create a small pack to start from", "The pack is named after the directory, which must be new or empty.", func(_ context.Context, args []string) error {
		dir, err := filepath.Abs(args[0])
		if err != nil {
			return err
		}
		p, err := pack.Starter(filepath.Base(dir))
		if err != nil {
			return err
		}
		if entries, _ := os.ReadDir(dir); len(entries) > 0 { // MkdirAll reports other errors
			return problem.New(problem.Exists, args[0], "the directory is not empty")
		}
		for _, f := range p.Files() {
			path := filepath.Join(dir, f.GetName())
			err := os.MkdirAll(filepath.Dir(path), 0o755)
			if err == nil {
				err = os.WriteFile(path, f.GetData(), 0o644)
			}
			if err != nil {
				return problem.New(problem.Invalid, path, "cannot write the file: %w", ui.PathCause(err))
			}
		}
		if isBuiltin(args[0]) {
			args[0] = "./" + args[0]
		}
		a.Printf("Created the pack %s. Install it with: berth pack install %s %[1]s\n", filepath.Base(dir), shellescape.Quote(args[0]))
		return nil
	})
}

func (a *app) show() *cobra.Command {
	var readme bool
	var source sourceFlags
	cmd := a.Leaf("show SOURCE", "Show a pack's variables, secrets and actions", sourceHelp, func(ctx context.Context, args []string) error {
		info, err := a.describe(ctx, &source, args[0])
		if err != nil {
			return err
		}
		return a.Show(info, func() {
			a.Printf("%s %s  %s\n", a.Paint(ui.Bold, ui.OneLine(info.GetName())), ui.OneLine(info.GetManifest().GetVersion()), ui.OneLine(info.GetManifest().GetDescription()))
			if readme {
				a.printText(info.GetReadme())
				return
			}
			a.printInputs(info)
		})
	})
	source.register(cmd)
	cmd.ValidArgsFunction = cli.CompleteAnyFile
	cmd.Flags().BoolVar(&readme, "readme", false, "print the pack's manual instead")
	return a.WithOutput(cmd)
}

func (a *app) printInputs(info *berthv1.PackInfo) {
	t := ui.NewTable(ui.Column{Title: "VARIABLE"}, ui.Column{Title: "TYPE", Drop: 1}, ui.Column{Title: "DEFAULT", Shrink: 10}, ui.Column{Title: "DESCRIPTION", Shrink: 30})
	for _, v := range info.GetVariables() {
		description, value := v.GetDescription(), ui.Truncate(ui.OneLine(v.GetDefault()), 40)
		if len(v.GetOptions()) > 0 {
			description += " (" + strings.Join(v.GetOptions(), ", ") + ")"
		}
		if v.GetImmutable() {
			description += " (cannot change)"
		}
		if v.GetRequired() {
			value = "(required)"
		}
		t.Add(v.GetName(), v.GetType(), value, description)
	}
	for _, s := range info.GetManifest().GetSecrets() {
		value := "(generated)"
		if s.GetGenerate() == "none" {
			value = "(required)"
		}
		t.Add(s.GetName(), "secret", value, s.GetDescription())
	}
	a.Printf("\n")
	a.Table(t)
	a.Printf("\n")
	a.printActions(info.GetManifest().GetActions())
}

func (a *app) lint() *cobra.Command {
	var values valueFlags
	cmd := a.sourceLeaf("lint SOURCE", "Check a pack",
		"Renders it with its defaults, with each option of a variable, and with both values of a bool. The pack's file example.vars.hcl provides required values.",
		func(_ context.Context, _ *sourceFlags, p *pack.Pack, _ []string) error {
			in, err := a.readValues(&values)
			if err != nil {
				return err
			}
			warnings, err := p.Lint(in)
			if a.Warn(warnings); err == nil {
				a.Printf("The pack is valid.\n")
			}
			return err
		})
	values.register(cmd)
	return cmd
}

func (a *app) render() *cobra.Command {
	var values valueFlags
	var format string
	cmd := a.sourceLeaf("render SOURCE [NAME]", "Print the objects that an installation would have",
		"The output is a file for `berth apply`. It has the preferred ports, no secrets, and a placeholder for an image that Berth builds.",
		func(_ context.Context, _ *sourceFlags, p *pack.Pack, args []string) error {
			in, err := a.readValues(&values)
			if err != nil {
				return err
			}
			if in.Namespace = a.Flags.CurrentNamespace(a.Getenv); len(args) > 1 {
				in.Name = args[1]
			}
			if format != "hcl" && format != "yaml" && format != "json" {
				return problem.New(problem.Invalid, "-o", "unknown format %q", format).WithRemedy("use hcl, yaml or json")
			}
			r, err := p.Render(in)
			if err != nil {
				return err
			}
			text, err := jobspec.MarshalDocuments(r.Documents, jobspec.Syntax(format))
			if err == nil {
				_, err = a.Out.Write(text)
			}
			return err
		})
	values.register(cmd)
	cmd.Flags().StringVarP(&format, "output", "o", "hcl", "output `format`: hcl, yaml or json")
	return cmd
}

func (a *app) push() *cobra.Command {
	return a.sourceLeaf("push SOURCE REFERENCE", "Check a pack and upload it to an OCI registry",
		"REFERENCE is oci://REGISTRY/NAME[:TAG], and the default tag is the pack's version. Uses the credentials of `docker login`.",
		func(ctx context.Context, source *sourceFlags, p *pack.Pack, args []string) error {
			target, options, err := source.ociTarget(args[1])
			if err != nil {
				return err
			}
			warnings, err := p.Lint(pack.Input{})
			if a.Warn(warnings); err != nil {
				return err
			}
			r, err := p.Describe(pack.Input{})
			if err != nil {
				return err
			}
			if !strings.Contains(filepath.Base(target), ":") {
				target += ":" + strings.ReplaceAll(r.Manifest().GetVersion(), "+", "_")
			}
			artifact := &ocirepo.Artifact{ConfigType: pack.ConfigType, LayerType: pack.LayerType}
			artifact.Config, _ = json.Marshal(map[string]string{"name": r.Info.GetName(), "version": r.Manifest().GetVersion()}) // strings always encode
			if artifact.Layer, err = p.Archive(); err != nil {
				return err
			}
			digest, err := artifact.Push(ctx, target, options)
			if err == nil {
				a.Printf("oci://%s@%s\n", target, digest)
			}
			return err
		})
}
