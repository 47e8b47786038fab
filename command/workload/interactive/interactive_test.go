package interactive

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/workload/placeholder"
	"github.com/berthd/berth/jobspec"
)

func TestUploadHonoursGitignore(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", "")
	repo := t.TempDir()
	for name, content := range map[string]string{
		".git/info/exclude": "local.txt\n", ".gitignore": "*.ckpt\n/top\nbuild/\nscratch\n", "top": "", "local.txt": "",
		"p/.gitignore": "!keep.ckpt\ndata/*\n!data/small\n", "p/top": "", "p/a.ckpt": "", "p/keep.ckpt": "", "p/local.txt": "", "p/build/x": "",
		"p/data/big": "", "p/data/small": "", "p/sub/.gitignore": "/own\n", "p/sub/own": "", "p/sub/.git": "", "p/z/own": "", "scratch/a.ckpt": "",
	} {
		os.MkdirAll(filepath.Dir(filepath.Join(repo, name)), 0o755)
		os.WriteFile(filepath.Join(repo, name), []byte(content), 0o644)
	}
	for dir, want := range map[string]string{
		".":       ".gitignore p/.gitignore p/data/small p/keep.ckpt p/sub/.gitignore p/top p/z/own",
		"p":       ".gitignore data/small keep.ckpt sub/.gitignore top z/own",
		"scratch": "a.ckpt", // the repository ignores the directory, so its rules are not about it
	} {
		var names []string
		err := workingDirectory(filepath.Join(repo, dir)).Walk(func(name string, info fs.FileInfo) error {
			if !info.IsDir() {
				names = append(names, name)
			}
			return nil
		})
		if got := strings.Join(names, " "); err != nil || got != want {
			t.Errorf("in %s: %q, %v; want %q", dir, got, err, want)
		}
	}
}

func parse(t *testing.T, line string) *options {
	o, flags := &options{prefix: "run"}, pflag.NewFlagSet("", pflag.ContinueOnError)
	o.register(flags)
	if err := flags.Parse(strings.Fields(line)); err != nil {
		t.Fatal(err)
	}
	o.command = flags.Args()
	return o
}

func TestFlagsMakeValidJobs(t *testing.T) {
	for line, want := range map[string]string{
		"": "", "--gpus 0.5 --time 1h -- sh -c $x": "", "--gpus 8 --image x --upload --volume a:/a --volume b:/b:ro --auth-variable login": "",
		"--gpus 1.5": "-gpus", "--gpus -1": "-gpus", "--gpus NaN": "-gpus", "--memory 0": "-memory", "--cpus x": "-cpus",
		"--volume a": "-volume", "--volume a:b": "-volume", "--volume a:/b:rw": "-volume", "--env A": "-env",
	} {
		job, err := parse(t, line).job("default", func(string) bool { return false })
		if want != "" {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v, want an error about %s", line, err, want)
			}
		} else if err != nil {
			t.Errorf("%q: %v", line, err)
		} else {
			startIn(job, "/home/alice")
			if problems := jobspec.Validate(job); len(problems) > 0 {
				t.Errorf("%q: %v", line, problems)
			}
		}
	}
}

func TestArgumentsReachTheCommandUnchanged(t *testing.T) {
	for _, arg := range []string{"${HOME}", "$${x}", "${BERTH_NONE}", "${node.name", "$$", "a${${}}"} {
		if got, err := placeholder.Expand(literal(arg), func(string) (string, bool) { return "expanded", true }); got != arg || err != nil {
			t.Errorf("%q became %q, %v", arg, got, err)
		}
	}
}

// Every command line that submitted a spec in a release still does.
func TestRunTellsSpecsFromCommands(t *testing.T) {
	t.Chdir(t.TempDir())
	os.WriteFile("web.nomad", nil, 0o644)
	os.WriteFile("train.sh", nil, 0o755)
	specs := []string{"web.hcl", "-", "-- -", "-- missing.hcl", "-- web.nomad", "--var a=b -- train.sh", "train.sh --"}
	invalid := []string{"--gpus 1", "--gpus 1 --", "--gpus 1 web.hcl", "--gpus 1 --var a=b -- true"}
	for _, line := range slices.Concat(specs, invalid, []string{"-- true", "-- ./train.sh", "-- cat web.hcl", "--gpus 1 -- web.hcl"}) {
		got, cmd := "command", &cobra.Command{Use: "run FILE"}
		cmd.Args = func(*cobra.Command, []string) error { got = "spec"; return nil }
		cmd.Flags().String("var", "", "")
		ExtendRun(&cli.App{}, cmd)
		if err := cmd.ParseFlags(strings.Fields(line)); err != nil || cmd.ValidateArgs(cmd.Flags().Args()) != nil {
			got = "invalid"
		}
		if (got == "spec") != slices.Contains(specs, line) || (got == "invalid") != slices.Contains(invalid, line) {
			t.Errorf("%q is taken as %s", line, got)
		}
	}
}
