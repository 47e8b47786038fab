package convert

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/rogpeppe/go-internal/txtar"
	"golang.org/x/text/unicode/norm"
	"pgregory.net/rapid"

	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/internal/workload/placeholder"
	"github.com/berthd/berth/jobspec"
)

var update = flag.Bool("update", false, "rewrite the expected output in testdata")

// archives returns the test cases by path. The first file of each is the input.
func archives(t testing.TB) map[string]*txtar.Archive {
	t.Helper()
	names, _ := filepath.Glob("testdata/*.txtar")
	found := map[string]*txtar.Archive{}
	for _, name := range names {
		archive, err := txtar.ParseFile(name)
		if err != nil {
			t.Fatal(err)
		}
		found[name] = archive
	}
	if len(found) == 0 {
		t.Fatal("no test cases")
	}
	return found
}

func formatNotes(r *Result) string {
	var b strings.Builder
	for _, n := range r.Notes {
		fmt.Fprintf(&b, "%d %s: %s [%s]\n", n.Line, n.Path, n.Text, n.Kind)
	}
	return b.String()
}

func TestGolden(t *testing.T) {
	for name, archive := range archives(t) {
		t.Run(name, func(t *testing.T) {
			inputs := slices.DeleteFunc(slices.Clone(archive.Files), func(f txtar.File) bool { return f.Name == "spec" || f.Name == "notes" })
			dir := t.TempDir()
			if err := txtar.Write(&txtar.Archive{Files: inputs}, dir); err != nil {
				t.Fatal(err)
			}
			if format.Detect("input", inputs[0].Data) == "" {
				t.Error("the input is not detected")
			}
			r, err := Convert(t.Context(), inputs[0].Data, translate.Options{Filename: inputs[0].Name, Dir: dir})
			if err != nil {
				t.Fatal(err)
			}
			if r.Invalid != nil || format.Detect("output.hcl", r.Spec) != "" || len(r.Notes) > 0 && format.Detect("output.nomad.hcl", r.Spec) != "" {
				t.Errorf("the output is not a Berth spec: %v", r.Invalid)
			}
			if marks := strings.Count(string(r.Spec), format.CommentPrefix); marks != len(r.Notes) {
				t.Errorf("%d notes, but %d comments", len(r.Notes), marks)
			}
			got := txtar.Format(&txtar.Archive{Comment: archive.Comment,
				Files: append(inputs, txtar.File{Name: "spec", Data: r.Spec}, txtar.File{Name: "notes", Data: []byte(formatNotes(r))})})
			if *update {
				if err := os.WriteFile(name, got, 0o644); err != nil {
					t.Fatal(err)
				}
			} else if diff := cmp.Diff(string(txtar.Format(archive)), string(got)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// An unknown setting in any block must appear in the output, unless the whole block is reported.
func TestNothingIsDroppedSilently(t *testing.T) {
	for _, name := range []string{"testdata/nomad_service.txtar", "testdata/nomad_batch.txtar"} {
		src := string(archives(t)[name].Files[0].Data)
		file, _ := hclsyntax.ParseConfig([]byte(src), name, hcl.InitialPos)
		var visit func(blocks hclsyntax.Blocks, enclosing []int)
		visit = func(blocks hclsyntax.Blocks, enclosing []int) {
			for _, b := range blocks {
				if b.Type == "locals" || b.Type == "dynamic" {
					continue
				}
				lines := append(slices.Clone(enclosing), b.TypeRange.Start.Line)
				start, end := b.OpenBraceRange.End.Byte, b.CloseBraceRange.Start.Byte
				r, err := Convert(t.Context(), []byte(src[:start]+"\nsurprise = 1\n"+src[start:end]+"\n"+src[end:]), translate.Options{})
				if err != nil {
					t.Fatal(err)
				}
				if !strings.Contains(string(r.Spec), "surprise") && !slices.ContainsFunc(r.Notes, func(n translate.Note) bool {
					return slices.Contains(lines, n.Line) && strings.Contains(n.Text, "not converted")
				}) {
					t.Errorf("%s: a setting in %s on line %d was dropped silently", name, b.Type, b.TypeRange.Start.Line)
				}
				visit(b.Body.Blocks, lines)
			}
		}
		visit(file.Body.(*hclsyntax.Body).Blocks, nil)
	}
}

// Compose text must reach the task unchanged through the HCL parser and the agent's interpolation.
func TestTextSurvives(t *testing.T) {
	pieces := []string{"$", "{", "}", "%", "\n", "\r", " ", `"`, `\`, "EOT", "${node.name}", "${BERTH_X}", "%{if}", "a", "é", "#", "\t"}
	rapid.Check(t, func(t *rapid.T) {
		text := norm.NFC.String("x" + strings.Join(rapid.SliceOf(rapid.SampledFrom(pieces)).Draw(t, "pieces"), "") + "\n")
		file := &translate.Block{}
		task := file.Add("job", "j").Add("group", "g").Add("task", "t")
		task.SetText("driver", "mock")
		task.SetEntry("env", "A", translate.Literal(text))
		task.Section("env").SetText("B", translate.Literal(text))
		job, err := jobspec.Parse(file.Format(), jobspec.Options{Format: jobspec.HCL})
		if err != nil {
			t.Fatal(err)
		}
		for name, stored := range job.GetGroups()[0].GetTasks()[0].GetEnv() {
			if got, err := placeholder.Expand(stored, func(string) (string, bool) { return "resolved", true }); err != nil || got != text {
				t.Fatalf("%s: got %q, %v; want %q\n%s", name, got, err, text, file.Format())
			}
		}
	})
}

func TestShortAllocIDIsNoted(t *testing.T) {
	for _, arg := range []string{"${NOMAD_SHORT_ALLOC_ID}", "echo $NOMAD_SHORT_ALLOC_ID"} {
		src := fmt.Sprintf(`
job "j" {
  task "t" {
    driver = "docker"
    config {
      image = "busybox"
      args  = [%q, %[1]q]
    }
  }
}`, arg)
		r, err := Convert(t.Context(), []byte(src), translate.Options{MHzPerCore: 2500})
		if err != nil {
			t.Fatal(err)
		}
		if notes := formatNotes(r); strings.Count(notes, "full allocation ID") != 1 || !strings.Contains(string(r.Spec), "${BERTH_ALLOC_ID}") {
			t.Errorf("%s: want BERTH_ALLOC_ID and one note, got:\n%s\n%s", arg, notes, r.Spec)
		}
	}
}

func TestVariables(t *testing.T) {
	const src = `
variable "zones" { type = list(string) }
variable "cpu" { default = 100 }
variable "image" { type = string }
job "j" {
  datacenters = var.zones
  task "t" {
    driver = "docker"
    config { image = var.image }
    resources { cpu = var.cpu * 2 }
  }
}`
	if _, err := Convert(t.Context(), []byte(src), translate.Options{}); err == nil || !strings.Contains(err.Error(), "-var zones=") {
		t.Errorf("without a value: %v", err)
	}
	for _, opts := range []translate.Options{
		{Variables: map[string]string{"zones": `["a", "b"]`, "cpu": "1000"}},
		{Environ: []string{"NOMAD_VAR_cpu=1000"}, VarFiles: []jobspec.File{{Name: "v", Data: []byte("zones = [\"a\", \"b\"]\nother = 1")}}},
	} {
		opts.MHzPerCore = 2500
		r, err := Convert(t.Context(), []byte(src), opts)
		if err != nil || r.Invalid != nil {
			t.Fatal(err, r)
		}
		for _, want := range []string{`"a,b"`, `"800m"`, "image = var.image", `variable "image"`} {
			if !strings.Contains(string(r.Spec), want) {
				t.Errorf("%s is missing from:\n%s", want, r.Spec)
			}
		}
	}
}

func TestRejectedInput(t *testing.T) {
	const service = "services:\n  a:\n    image: a\n"
	for src, want := range map[string]string{
		"":                            "neither a Nomad job",
		"db:\n  image: a\n":           "version 1 format",
		`{"Job": {"TaskGroups": []}}`: "JSON form",
		"job \"j\" {\n  a = \n}}":     "line 2",
		service + "    port: 1\n":     "port",
		service + "    user: ${U:?set the user}\n":                                                                             "set the user",
		service + "include: [\"https://compose.invalid/a.yaml\"]\n":                                                            "is not fetched",
		service + "    extends: {file: \"oci://compose.invalid/a\", service: b}":                                               "is not fetched",
		`job "j" { a = ` + strings.Repeat("(", 100_000):                                                                        "nest deeper",
		"job \"j\" {}\n" + strings.Repeat("#", jobspec.MaxSource):                                                              "larger than 1 MiB",
		"job \"j\" {\n" + strings.Repeat("dynamic \"a\" {\nfor_each = range(1000)\ncontent {\n", 3) + strings.Repeat("}\n", 7): "more than 4 MiB",
	} {
		if _, err := Convert(t.Context(), []byte(src), translate.Options{Dir: t.TempDir()}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60q: got %v, want %q", src, err, want)
		}
	}
}

func FuzzConvert(f *testing.F) {
	for _, archive := range archives(f) {
		f.Add(archive.Files[0].Data)
	}
	f.Add([]byte("services:\n  a:\n    image: a\n    ports: [\"1-3:1-3\"]\n    volumes: [./a:/a]\n"))
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, src []byte) {
		checkConversion(t, src, dir)
	})
}

// checkConversion checks that src is either rejected or converted to HCL that contains every note.
func checkConversion(t *testing.T, src []byte, composeDir string) {
	opts := translate.Options{}
	if format.Detect("", src) == format.Compose {
		opts.Dir = composeDir
	}
	r, err := Convert(t.Context(), src, opts)
	if err != nil {
		return
	}
	if _, diags := hclsyntax.ParseConfig(r.Spec, "output", hcl.InitialPos); diags.HasErrors() {
		t.Fatalf("the output is not HCL: %v\ninput:\n%s\noutput:\n%s", diags, src, r.Spec)
	}
	if marks := strings.Count(string(r.Spec), format.CommentPrefix); marks < len(r.Notes) {
		t.Fatalf("%d notes, but %d comments:\n%s", len(r.Notes), marks, r.Spec)
	}
}

var (
	oneLineValue = regexp.MustCompile(`(?m)^ *[\w-]+ *[=:] ([^<{\n]+)$`)
	oddValues    = []string{`null`, `""`, `-1`, `[[1], null]`, `{ "a" = [] }`, `"\ufdd0x\ufdd1\n${a}"`}
)

// Any setting may have a value of the wrong type.
func TestOddValues(t *testing.T) {
	for _, archive := range archives(t) {
		src := string(archive.Files[0].Data)
		for _, m := range oneLineValue.FindAllStringSubmatchIndex(src, -1) {
			for _, value := range oddValues {
				checkConversion(t, []byte(strings.Replace(src[:m[2]]+value+src[m[3]:], "env_file: web.env", "", 1)), t.TempDir())
			}
		}
	}
}
