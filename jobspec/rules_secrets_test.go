package jobspec

import (
	"strings"
	"testing"
)

func TestSecretRules(t *testing.T) {
	template := func(destination string) string {
		return "template {\ndata = \"x\"\ndestination = \"" + destination + "\"\n}\n"
	}
	const identity = "identity { audience = [\"a\"] }\n"
	for _, c := range []struct{ blocks, want string }{
		{template("${BERTH_SECRETS_DIR}/a") + template("${BERTH_ALLOC_DIR}/a") + template("a") + identity, ""},
		{template("secrets/b"), `resolves to /local/secrets/b, which is on disk; for /secrets/b, use "${BERTH_SECRETS_DIR}/b"`},
		{template("./local/c"), `use "${BERTH_TASK_DIR}/c"`},
		{template("${BERTH_JOB_NAME}.conf"), "not interpolated"},
		{template("/secrets/a"), "is an absolute path"},
		{template("${BERTH_SECRETS_DIR}/../a"), "is outside the task directory"},
		{template("${BERTH_SECRETS_DIR}/"), "is a directory"},
		{template("${BERTH_TASK_DIR}/a") + template("a"), "two templates"},
		{template("${BERTH_SECRETS_DIR}/identity.jwt") + identity, "would overwrite"},
		{"identity {}\n", "audience"},
		{"identity {\naudience = [\"berth\"]\nscrape = \"all\"\n}\n", ""},
		{"identity {\naudience = [\"berth\", \"a\"]\nscrape = \"all\"\n}\n", "another audience"},
		{"identity {\naudience = [\"a\"]\nttl = \"25h\"\n}\n", "out of range"},
	} {
		job, err := Parse([]byte("job \"j\" {\ngroup \"g\" {\ntask \"t\" {\ndriver = \"mock\"\n"+c.blocks+"}\n}\n}\n"), Options{Filename: "j.hcl"})
		got := strings.Join(Warnings(job), "\n")
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", c.blocks, got, c.want)
		}
	}
}
