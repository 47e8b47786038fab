package jobspec

import (
	"fmt"
	"strings"
	"testing"
)

// envSpec is a spec with the variable v and a task whose environment has the variable V.
const envSpec = `variable "v" { %s }
job "j" {
  group "g" {
    task "t" {
      driver = "mock"
      env {
        V = %s
      }
    }
  }
}`

func parsedEnv(t *testing.T, spec string, opts Options) string {
	t.Helper()
	job, err := Parse([]byte(spec), opts)
	if err != nil {
		t.Fatal(err)
	}
	return job.GetGroups()[0].GetTasks()[0].GetEnv()["V"]
}

func TestVariableKeepsTypedText(t *testing.T) {
	for _, tc := range []struct{ declaration, text, want string }{
		{`default = "x"`, "1.10", `"1.10"`},
		{`default = "x"`, "2026-01-15", `"2026-01-15"`},
		{`default = "x"`, "null", `"null"`},
		{`default = "x"`, "[1]", `"[1]"`},
		{`default = "x"`, `"1.10"`, `"1.10"`},
		{``, "007", `"007"`},
		{``, "1e3", `"1e3"`},
		{``, "1/2", `"1/2"`},
		{`default = null`, "2026-01-15", `"2026-01-15"`},
		{``, "12", `12`},
		{``, "true", `true`},
		{``, `["a"]`, `["a"]`},
		{`default = 1`, "2*4", `8`},
		{`type = number`, "1.10", `1.1`},
	} {
		spec := fmt.Sprintf(envSpec, tc.declaration, "jsonencode(var.v)")
		if got := parsedEnv(t, spec, Options{Variables: map[string]string{"v": tc.text}}); got != tc.want {
			t.Errorf("{ %s } with %s: got %s, want %s", tc.declaration, tc.text, got, tc.want)
		}
	}
}

func TestVariableFileKeepsTypedText(t *testing.T) {
	for _, tc := range []struct{ declaration, file, data, want string }{
		{`type = string`, "v.yaml", "v: 1.10", `"1.10"`},
		{`type = string`, "v.yaml", "v: True", `"True"`},
		{`type = string`, "v.json", `{"v": 1e3}`, `"1e3"`},
		{`type = string`, "v.hcl", "# version\r\n\r\nv = 1.10\r\n", `"1.10"`},
		{`default = "x"`, "v.yaml", "v: 2.0", `"2.0"`},
		{`default = "x"`, "v.hcl", "v = 007", `"007"`},
		{`type = map(list(string))`, "v.hcl", `v = { a = [1.0], "b c" = [1e3] }`, `{"a":["1.0"],"b c":["1e3"]}`},
		{`type = object({ tag = string, n = number })`, "v.hcl", "v = { tag = 2.0, n = 2.0 }", `{"n":2,"tag":"2.0"}`},
		{`type = tuple([number, string])`, "v.yaml", "v: [1.0, 1.0]", `[1,"1.0"]`},
		{``, "v.yaml", "v: 1.10", `"1.10"`},
		{``, "v.yaml", "v: 12", `12`},
		{`type = map(any)`, "v.yaml", "v: {ratio: 0.50, workers: 4}", `{"ratio":0.5,"workers":4}`},
		{`default = 1`, "v.yaml", "v: 1.50", `1.5`},
		{`type = number`, "v.hcl", "v = 1.10", `1.1`},
	} {
		spec := fmt.Sprintf(envSpec, tc.declaration, "jsonencode(var.v)")
		if got := parsedEnv(t, spec, Options{VarFiles: []File{{Name: tc.file, Data: []byte(tc.data)}}}); got != tc.want {
			t.Errorf("{ %s } with %q in %s: got %s, want %s", tc.declaration, tc.data, tc.file, got, tc.want)
		}
	}
}

func TestPackValuesInYAML(t *testing.T) {
	for _, tc := range []struct{ declaration, yaml, want string }{
		{`type = string`, "v: 1.10", `"1.10"`},
		{`type = number`, "v: 1.10", `1.1`},
		{`type = list(string)`, "v: [1.0, 12e3]", `["1.0","12e3"]`},
		{`type = map(object({ tag = string, n = number }))`, "v: {a: {tag: 2.0, n: 2.0}}", `{"a":{"n":2,"tag":"2.0"}}`},
		{`default = "x"`, "", `"x"`},
		{`default = "x"`, "---\n# v: y\n", `"x"`},
		{`default = "x"`, "---\n# v: y\nv: z", `"z"`},
	} {
		files := map[string][]byte{"pack.hcl": fmt.Appendf(nil, "pack \"p\" {\nversion = \"1\"\ndescription = \"d\"\n}\nvariable \"v\" { %s }", tc.declaration)}
		p, err := ParsePack(files, PackOptions{VarFiles: []File{{Name: "v.yaml", Data: []byte(tc.yaml)}}}, nil)
		if err != nil {
			t.Errorf("%q: %v", tc.yaml, err)
		} else if got := p.Variables[0].Value; got != tc.want {
			t.Errorf("{ %s } with %q: got %s, want %s", tc.declaration, tc.yaml, got, tc.want)
		}
	}
}

func TestFilesSavedOnWindows(t *testing.T) {
	spec := strings.ReplaceAll(fmt.Sprintf(envSpec, "", "<<-EOT\n  cd /\n  ${var.v}\n  EOT"), "\n", "\r\n")
	for name, data := range map[string]string{
		"V.JSON": "\ufeff{\"v\": \"a\\r\"}\r\n",
		"v.hcl":  "\ufeffv = \"a\\r\"\r\n",
	} {
		if got, want := parsedEnv(t, spec, Options{VarFiles: []File{{Name: name, Data: []byte(data)}}}), "cd /\na\r\n"; got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
