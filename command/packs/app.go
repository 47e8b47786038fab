// Package packs implements `berth pack`. It fetches a pack's files and shows progress; the servers install.
package packs

import (
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/textenc"
	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type app struct{ *cli.App }

const (
	otherSources    = "a directory (with a slash, or `.`), git+URL[//DIRECTORY][@REF], or oci://REGISTRY/NAME:TAG."
	sourceHelp      = "SOURCE is a pack of the catalogue as [SCOPE:]NAME[@VERSION], " + otherSources
	localSourceHelp = "SOURCE is the name of a built-in pack, " + otherSources
)

// Commands returns `berth pack`.
func Commands(core *cli.App) *cobra.Command {
	a := &app{core}
	return a.Group("pack", "Install and operate applications, such as databases and queues",
		"A pack is a directory of jobs and resources with typed variables. `berth pack catalogue` lists the available ones.",
		a.catalogue(), a.show(), a.install(), a.list(), a.status(), a.run(), a.diff(), a.upgrade(), a.history(), a.rollback(),
		a.stop(), a.start(), a.clone(), a.uninstall(), a.initialize(), a.lint(), a.render(), a.push(), a.publish(), a.withdraw())
}

// valueFlags set a pack's variables.
type valueFlags struct{ set, setFile, files []string }

func (f *valueFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.set, "set", nil, "set a variable, as `name=value`; repeatable")
	cmd.Flags().StringArrayVar(&f.setFile, "set-file", nil, "set a variable to the text of a file, as `name=path`; repeatable")
	cmd.Flags().StringArrayVarP(&f.files, "values", "f", nil, "`path` of a file of values in HCL, JSON or YAML; repeatable, and -set overrides it")
}

func (a *app) readValues(f *valueFlags) (in pack.Input, err error) {
	if in.Values, err = pairs("-set", f.set); err != nil {
		return in, err
	}
	paths, err := pairs("-set-file", f.setFile)
	if err != nil {
		return in, err
	}
	for _, name := range cli.SortedKeys(paths) {
		if _, ok := in.Values[name]; ok {
			return in, problem.New(problem.Invalid, "-set-file", "-set also sets %q", name)
		}
		if in.Values[name], err = a.readText(paths[name]); err != nil {
			return in, err
		}
	}
	for _, path := range f.files {
		text, err := a.readText(path)
		if err != nil {
			return in, err
		}
		in.ValueFiles = append(in.ValueFiles, &berthv1.PackFile{Name: path, Data: []byte(text)})
	}
	return in, nil
}

// readSecrets reads NAME=@FILE. It accepts no literal values, which other users could see in the process list.
func (a *app) readSecrets(args []string) (map[string]string, error) {
	secrets := map[string]string{}
	for _, arg := range args {
		name, path, ok := strings.Cut(arg, "=@")
		if !ok || strings.Contains(name, "=") {
			return nil, problem.New(problem.Invalid, "-secret", "a secret must come from a file").WithRemedy("use NAME=@FILE, or NAME=@- for standard input")
		}
		text, err := a.readText(path)
		if err != nil {
			return nil, err
		}
		if line := strings.TrimRight(text, "\r\n"); !strings.Contains(line, "\n") {
			text = line
		}
		secrets[name] = text
	}
	return secrets, nil
}

// pairs parses NAME=VALUE arguments. A later one overrides an earlier one.
func pairs(flag string, args []string) (map[string]string, error) {
	all := map[string]string{}
	for _, arg := range args {
		name, value, ok := strings.Cut(arg, "=")
		if !ok || name == "" || !utf8.ValidString(arg) {
			return nil, problem.New(problem.Invalid, flag, "invalid argument %.80q", arg).WithRemedy("use NAME=VALUE, in UTF-8")
		}
		all[name] = value
	}
	return all, nil
}

// readText reads a file, or standard input for "-", without a byte order mark.
func (a *app) readText(path string) (string, error) {
	data, err := a.ReadInput(path, pack.MaxSize)
	if err != nil {
		return "", problem.New(problem.Invalid, path, "cannot read the file: %w", ui.PathCause(err))
	}
	text, err := textenc.Decode(data)
	if err != nil {
		return "", problem.New(problem.Invalid, path, "%w", err)
	}
	return string(text), nil
}
