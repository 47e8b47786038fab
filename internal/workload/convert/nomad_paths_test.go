package convert

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

func TestRelativePaths(t *testing.T) {
	const (
		template = "template {\ndata = \"x\"\ndestination = \"local/index.html\"\n}"
		workDir  = `work_dir = "/" keeps`
		maybe    = "the task starts in /local"
	)
	for _, c := range []struct{ args, blocks, note string }{
		{`"-d", "local"`, template, workDir},
		{`"--dir=./local"`, template, workDir},
		{`"-c", "cd local && ls"`, template, workDir},
		{`"-c", "cat <secrets/key"`, "", workDir},
		{`"-Ilocal/include"`, "", workDir},
		{`"-c", "cat $PWD/local/a"`, "", workDir},
		{`var.path`, "", workDir},
		{`"local/a", "b.conf"`, strings.Replace(template, "local/index.html", "b.conf", 1), "b.conf is now below /local"},
		{`"--profile", "local"`, "", maybe},
		{`"x"`, template + "\nenv { DIR = \"secrets\" }", maybe},
		{`"../alloc/data", "/usr/local/bin", "/local", "localhost", "db.local", var.unset`, template, ""},
	} {
		src := fmt.Sprintf(`
variable "path" { default = "local/a" }
variable "unset" {}
job "j" {
  task "t" {
    driver = "exec"
    config {
      command = "../alloc/run"
      args    = [%s]
    }
    %s
  }
}`, c.args, c.blocks)
		r, err := Convert(t.Context(), []byte(src), translate.Options{})
		if err != nil {
			t.Fatalf("%s: %v", c.args, err)
		}
		spec, notes := strings.Join(strings.Fields(string(r.Spec)), " "), formatNotes(r)
		movesDir := strings.Contains(notes, workDir)
		switch {
		case !strings.Contains(notes, c.note), c.note == "" && strings.Contains(notes, "/local"), c.note == maybe && movesDir:
			t.Errorf("%s: got notes %q, want %q", c.args, notes, c.note)
		case strings.Contains(spec, `] work_dir = "/"`) != movesDir, !strings.Contains(spec, `command = "/alloc/run"`):
			t.Errorf("%s: wrong command or working directory:\n%s", c.args, r.Spec)
		}
	}
}
