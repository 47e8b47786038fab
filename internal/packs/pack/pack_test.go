package pack

import (
	"maps"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCatalogue(t *testing.T) {
	sources := map[string]func() (*Pack, error){
		"hello":   func() (*Pack, error) { return Starter("hello") },
		"counter": func() (*Pack, error) { return Load(os.DirFS("../../../examples/packs/counter")) },
	}
	for _, name := range Catalogue() {
		sources[name] = func() (*Pack, error) { return Builtin(name) }
	}
	for name, load := range sources {
		t.Run(name, func(t *testing.T) {
			p, err := load()
			if err != nil {
				t.Fatal(err)
			}
			warnings, err := p.Lint(Input{})
			if err != nil {
				t.Fatal(flatten(err))
			}
			for _, w := range warnings {
				t.Log(w)
			}
			if r, err := p.Describe(Input{}); err != nil || r.Info.GetName() != name || r.Info.GetReadme() == "" {
				t.Errorf("the pack needs the name of its directory, a README.md, and a manifest that evaluates without values: %v", err)
			}
		})
	}
}

func TestFileVariables(t *testing.T) {
	for name, want := range map[string]string{"java-app": "app", "function": "archive", "postgresql": ""} {
		p, err := Builtin(name)
		if err != nil {
			t.Fatal(err)
		}
		r, err := p.Describe(Input{})
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range r.Info.GetVariables() {
			if v.GetFile() != (v.GetName() == want) {
				t.Errorf("%s: variable %s has file = %t", name, v.GetName(), v.GetFile())
			}
		}
	}
}

func flatten(err error) string {
	p := problem.From(err)
	text := p.Error()
	for _, cause := range p.Causes {
		text += "\n" + flatten(cause)
	}
	return text
}

const (
	testManifest = `pack "p" {
  version     = "1"
  description = "d"
  image { packages = [local.package] }
  port "a" { prefer = 80 }
  notes = "port ${pack.ports.a}"
  # more
}
variable "n" {
  type        = number
  description = "n"
  default     = 1
  options     = [1, 3]
}
variable "zones" {
  type        = list(string)
  description = "zones"
  default     = []
}`
	testJob = `locals { package = "p${var.n}" }
job {
  name = pack.name
  group "g" {
    count = var.n
    task "t" {
      driver = "container"
      config { image = pack.image }
      env { TEXT = file("files/text") }
    }
  }
}`
)

func testPack(t testing.TB, changes map[string]string) *Pack {
	texts := map[string]string{"pack.hcl": testManifest, "job.hcl": testJob, "files/text": "hi", "prod.vars.hcl": "n = 9", "notes/a.hcl": "{", ".git/x": ""}
	maps.Copy(texts, changes)
	dir := fstest.MapFS{}
	for name, text := range texts {
		dir[name] = &fstest.MapFile{Data: []byte(text)}
	}
	p, err := Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestRender(t *testing.T) {
	p := testPack(t, nil)
	if n := len(p.Files()); n != 3 {
		t.Errorf("the pack has %d files, want 3", n)
	}
	in := Input{
		Name: "x", Image: "example.com/built:1", Ports: map[string]uint32{"a": 81},
		Stored:     map[string]string{"n": "1", "zones": `["${a}"]`, "removed": "1"},
		ValueFiles: []*berthv1.PackFile{{Name: "v.yaml", Data: []byte("n: 3")}},
	}
	image := func(r *Rendered) string {
		return r.Job("x").GetGroups()[0].GetTasks()[0].GetConfig().GetFields()["image"].GetStringValue()
	}
	r, err := p.Render(in)
	if err != nil {
		t.Fatal(err)
	}
	if want := map[string]string{"n": "3", "zones": `["${a}"]`}; !maps.Equal(r.Explicit, want) {
		t.Errorf("explicit values: got %v, want %v", r.Explicit, want)
	}
	if r.Manifest().GetNotes() != "port 81" || r.Build().GetPackages()[0] != "p3" || image(r) != in.Image {
		t.Errorf("got %v and the image %s", r.Manifest(), image(r))
	}
	in.Values = map[string]string{"image": "example.com/own:1"}
	if r, err = p.Render(in); err != nil || r.Build() != nil || image(r) != "example.com/own:1" {
		t.Errorf("the variable image did not override the build: %v", err)
	}
}

func TestValueFiles(t *testing.T) {
	p := testPack(t, map[string]string{"z.hcl": `variable "optional" { default = null }`})
	for text, want := range map[string]string{
		"# prod\nzones: [True, 1.10]":         `["True","1.10"]`,
		` {"zones": ["a"], "optional": null}`: `["a"]`,
		`zones = ["b"]`:                       `["b"]`,
		"zones:\n":                            `values.zones: variable "zones" cannot be null or blank`,
	} {
		var got string
		if r, err := p.Render(Input{ValueFiles: []*berthv1.PackFile{{Name: "-", Data: []byte(text)}}}); err != nil {
			got = flatten(err)
		} else {
			got = r.Effective["zones"]
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestFilesFromWindows(t *testing.T) {
	for _, tc := range []struct{ name, text, want string }{
		{"files/run", "\ufeff#!/bin/sh\r\nid\r\n", "#!/bin/sh\nid\n"},
		{"files/lib.sh", "id\r\n", "id\n"},
		{"z.hcl", "# a\r\n", "# a\n"},
		{"files/installer", "#!/bin/sh\npayload\r\n", "#!/bin/sh\npayload\r\n"},
		{"files/503.http", "HTTP/1.0 503\r\n", "HTTP/1.0 503\r\n"},
	} {
		if got := string(testPack(t, map[string]string{tc.name: tc.text}).files[tc.name]); got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestErrors(t *testing.T) {
	manifest := func(more string) map[string]string {
		return map[string]string{"pack.hcl": strings.Replace(testManifest, "# more", more, 1)}
	}
	job := func(old, replacement string) map[string]string {
		return map[string]string{"job.hcl": strings.Replace(testJob, old, replacement, 1)}
	}
	action := func(body string) map[string]string {
		return manifest("action \"a\" {\ndescription = \"d\"\n" + body + "\n}")
	}
	for _, tc := range []struct {
		files  map[string]string
		values map[string]string
		want   string
	}{
		{nil, map[string]string{"n": "2"}, `values.n: variable "n" cannot be 2 (use one of 1, 3)`},
		{nil, map[string]string{"n": "many"}, `values.n: the value of variable "n" is not a valid number`},
		{nil, map[string]string{"zone": "a"}, `values.zone: variable "zone" is set but not declared by the pack (did you mean "zones"?)`},
		{map[string]string{"z.hcl": `variable "r" {}`}, nil, `values.r: variable "r" has no value and no default (set it with -set r=...)`},
		{map[string]string{"z.hcl": `variable "r" { default = 1 }`}, nil, `z.hcl:1:1: variable "r" needs a type and a description`},
		{map[string]string{"a.hcl": "job {", "b.hcl": "}"}, nil, `a.hcl:1:5: there is no closing brace`},
		{map[string]string{"z.hcl": "\nvolume \"fixed\" {}"}, nil, `z.hcl:2:1: two installations would both declare volume "fixed"`},
		{map[string]string{"z.hcl": `pack_archive { name = pack.name }`}, nil, `a pack cannot declare the kind pack_archive`},
		{map[string]string{"z.hcl": testManifest[:strings.Index(testManifest, "variable")]}, nil, `z.hcl:1:1: more than one pack block`},
		{map[string]string{"pack.hcl": "variable \"n\" { default = 1 }"}, nil, `the pack has no pack block`},
		{job("count", "cuont"), nil, `job.hcl:5:5: unknown attribute "cuont"`},
		{job("files/text", "/etc/hostname"), nil, `the pack has no file "/etc/hostname"`},
		{job("files/text", "../text"), nil, `the pack has no file "../text"`},
		{job("count = var.n", "count = 2 - var.n"), nil, `invalid with -set n=3`},
		{manifest(`immutable = ["m"]`), nil, `pack.hcl:7:3: the pack has no variable "m"`},
		{manifest(`secret "a/b" {}`), nil, `invalid secret name "a/b"`},
		{manifest(`secret "a" { pattern = "(" }`), nil, `invalid pattern`},
		{action(`job = "other"`), nil, `the pack declares no job "other"`},
		{action(`job = pack.name`), nil, `needs a command, or job`},
		{action("job = pack.name\ncommand = [\"a\"]\nservice = \"s\""), nil, `no group of job`},
		{action("job = pack.name\ncommand = [\"a\"]\non = [\"after-upgrade\"]\nparameter \"p\" {}"), nil, `parameter "p" needs a default`},
	} {
		if _, err := testPack(t, tc.files).Lint(Input{Values: tc.values}); err == nil {
			t.Errorf("no error, want %s", tc.want)
		} else if got := flatten(err); !strings.Contains(got, tc.want) {
			t.Errorf("got %s\nwant %s", got, tc.want)
		}
	}
}

func TestRefusedFiles(t *testing.T) {
	for _, f := range []*berthv1.PackFile{
		{Name: "files/../../x"}, {Name: "/pack.hcl"}, {Name: "pack.hcl"}, {Name: "script.sh"}, {Name: "files/big", Data: make([]byte, MaxSize+1)},
	} {
		if _, err := New([]*berthv1.PackFile{{Name: "pack.hcl"}, f}); !problem.Is(err, problem.Invalid) {
			t.Errorf("%s: got %v", f.GetName(), err)
		}
	}
}

func TestArchive(t *testing.T) {
	p := testPack(t, nil)
	archive, err := p.Archive()
	if err != nil {
		t.Fatal(err)
	}
	if back, err := Extract(archive); err != nil || !maps.EqualFunc(back.files, p.files, func(a, b []byte) bool { return string(a) == string(b) }) {
		t.Errorf("the files changed: %v", err)
	}
	if _, err := Extract(archive[:len(archive)/2]); err == nil {
		t.Error("a truncated archive was accepted")
	}
}

func FuzzLint(f *testing.F) {
	f.Add(testManifest, testJob, "3")
	f.Add(testManifest, `dynamic "volume" {
  for_each = range(var.n)
  when     = true
  labels   = ["${pack.name}-${volume.key}"]
  content {}
}`, "null")
	f.Fuzz(func(t *testing.T, manifest, objects, value string) {
		if len(manifest)+len(objects) > MaxSize/2 {
			return
		}
		_, err := testPack(t, map[string]string{"pack.hcl": manifest, "job.hcl": objects}).Lint(Input{Values: map[string]string{"n": value}})
		if err != nil && !problem.Is(err, problem.Invalid) {
			t.Errorf("got %v", err)
		}
	})
}

func FuzzExtract(f *testing.F) {
	archive, _ := testPack(f, nil).Archive()
	f.Add(archive)
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, err := Extract(data); err != nil && !problem.Is(err, problem.Invalid) {
			t.Errorf("got %v", err)
		}
	})
}

// A resize in place changes no heap or cache, so the memory must also be in the environment.
func TestMemoryChangesRestartMembers(t *testing.T) {
	for _, name := range []string{"activemq", "kafka", "postgresql", "rabbitmq", "rocketmq", "zookeeper"} {
		p, err := Builtin(name)
		if err != nil {
			t.Fatal(err)
		}
		r, err := p.Render(Input{Name: "a", Namespace: "default", Values: map[string]string{"memory": "3GiB"}})
		if err != nil {
			t.Fatal(err)
		}
		for _, task := range r.Job("a").GetGroups()[0].GetTasks() {
			if task.GetResources().GetMemoryMib() == 3<<10 && task.GetMeta()["memory"] != "3GiB" {
				t.Errorf("%s: the meta of task %s is %v", name, task.GetName(), task.GetMeta())
			}
		}
	}
}
