package jobspec

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/workload/placeholder"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// parseExecTask parses a job whose only task has the given body.
func parseExecTask(body string) (*berthv1.Job, error) {
	return Parse(fmt.Appendf(nil, `job "j" {
  type = "batch"
  parameters { optional = ["flag"] }
  group "g" {
    network {
      port "http" {}
    }
    task "t" {
      driver = "exec"
      %s
    }
  }
}`, body), Options{Filename: "j.hcl"})
}

// lastArgument returns the last of a task's args after the agent's interpolation.
func lastArgument(t *testing.T, job *berthv1.Job) string {
	t.Helper()
	task := job.GetGroups()[0].GetTasks()[0]
	args := task.GetConfig().GetFields()["args"].GetListValue().GetValues()
	text, err := placeholder.Expand(args[len(args)-1].GetStringValue(), func(name string) (string, bool) {
		value, ok := task.GetEnv()[strings.TrimPrefix(name, "env.")]
		return value, ok
	})
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestEscapeReachesTheShell(t *testing.T) {
	for _, tc := range []struct{ command, args, want string }{
		{"/bin/sh", `"-c", "echo $${f} $${f%.txt}"`, "echo ${f} ${f%.txt}"},
		{"/bin/sh", `"-c", "D=$D/cache; echo $${D}"`, "D=$D/cache; echo ${D}"},
		{"env", `"bash", "-e", "-lc", "echo $${D}"`, "echo ${D}"},
		{"/bin/sh", `"-c", "echo $$${D} ${env.D}"`, "echo ${D} /data"},
		// Without a shell, only the agent can resolve it.
		{"/bin/app", `"-c", "$${D}/app.conf"`, "/data/app.conf"},
		{"/bin/app", `"$$${D}"`, "${D}"},
	} {
		job, err := parseExecTask(fmt.Sprintf("env { D = \"/data\" }\nconfig {\ncommand = %q\nargs = [%s]\n}", tc.command, tc.args))
		if err != nil {
			t.Fatal(err)
		}
		if got := lastArgument(t, job); got != tc.want {
			t.Errorf("%s %s: got %q, want %q", tc.command, tc.args, got, tc.want)
		}
	}
}

func TestMarshalKeepsScriptReferences(t *testing.T) {
	job, err := Parse([]byte(`{"name": "j", "group": {"g": {"task": {"t": {"driver": "exec", "env": {"D": "/data"},
		"config": {"command": "sh", "args": ["-c", "echo ${D} $${D} ${f}"]}}}}}}`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	text, _ := Marshal(job, HCL)
	back, err := Parse(text, Options{Format: HCL})
	if err != nil {
		t.Fatal(err)
	}
	for _, j := range []*berthv1.Job{job, back} {
		if got, want := lastArgument(t, j), "echo /data ${D} ${f}"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestReferenceErrorsAndWarnings(t *testing.T) {
	config := func(lines string) string { return "config {\ncommand = \"true\"\n" + lines + "\n}\n" }
	plain := config("")
	for body, want := range map[string]string{
		config(`args = ["${BERTH_PORT_http} ${BERTH_ADDR_HTTP} ${BERTH_META_FLAG} ${meta.rack}"]`):       "",
		config(`args = ["${env.A}"]`) + "template {\ndata = \"A=1\"\ndestination = \"e\"\nenv = true\n}": "",
		config(`args = ["${BERTH_PORT_HTPP}"]`):                                                          `did you mean "BERTH_PORT_HTTP"?`,
		config(`args = ["${BERTH_META_OTHER}"]`):                                                         "${BERTH_META_OTHER} is not defined",
		config(`args = ["${env.A}"]`):                                                                    "${env.A} is not defined",
		config(`args = ["$${node.name"]`):                                                                "has no closing brace",
		config(`work_dir = "data"`):                                                                      `"data" is not an absolute path`,
		config(`cap_add = ["net_amdin"]`):                                                                `did you mean "net_admin"?`,
		plain + `env = { A = "a", B = "${env.A}" }`:                                                      "cannot refer to each other; use a local",
		plain + `env = { A = "a", B = "$${A}" }`:                                                         "${A} in env B is passed literally",
		plain + `resources { cpu = 500 }`:                                                                `cpu = 500 means 500 cores; did you mean "500m"?`,
		plain + `resources { memory = 2 }`:                                                               `did you mean "2GiB"?`,
		plain + `resources { memory = 134217728 }`:                                                       "a plain number is in MiB",
		plain + "resources {\ncpu = 64\nmemory = \"128Gi\"\n}":                                           "",
		`config { command = "echo hello" }`:                                                              "put its arguments in args",
		plain + "template {\ndata = \"A: 1\"\ndestination = \"e\"\nenv = true\n}":                        "line 1: expected KEY=value",
		plain + "artifact {\nsource = \"https://a.example/x\"\noptions { checksum = \"a\" }\n}":          "checksum is not an option",
		plain + "artifact {\nsource = \"https://a.example/x\"\noptions { ref = \"a\" }\n}":               `unknown artifact option "ref"`,
		plain + "constraint {\nattribute = \"a\"\noperator = \"version\"\nvalue = \"new\"\n}":            "invalid version constraint",
		plain + `artifact { source = "https://a.example/dir/" }`:                                         "has no file name",
	} {
		job, err := parseExecTask(body)
		got := strings.Join(Warnings(job), "\n")
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s\ngot %q, want %q", body, got, want)
		}
	}
}

func TestEnvVariableFile(t *testing.T) {
	const spec = `
variable "tag" { default = "latest" }
variable "n" { default = 1 }
job "j" {
  meta { v = "${var.tag} ${var.n + 1}" }
  group "g" {
    task "t" { driver = "mock" }
  }
}`
	for data, want := range map[string]string{
		"\ufeff# release\r\nexport tag=1.10\r\nn=2\r\n": "1.10 3",
		"tag = \"a\" // HCL\nn = 2 # two\n":             "a 3",
	} {
		job, err := Parse([]byte(spec), Options{VarFiles: []File{{Name: "PROD.ENV", Data: []byte(data)}}})
		if got := job.GetMeta()["v"]; err != nil || got != want {
			t.Errorf("%q: got %q, %v; want %q", data, got, err, want)
		}
	}
}
