package convert

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestComposeReadsNoLocalFile(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"a.env": "KEY=classified", "a.yaml": "services: {db: {image: classified}}"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct{ service, rest, refusal string }{
		{service: "env_file: DIR/a.env"},
		{service: "label_file: DIR/a.env"},
		{service: "configs: [a]", rest: "configs: {a: {file: DIR/a.env}}"},
		{service: "secrets: [a]", rest: "secrets: {a: {file: DIR/a.env}}"},
		{service: "extends: {file: DIR/a.yaml, service: db}", refusal: "cannot include or extend"},
		{rest: "include: [DIR/a.yaml]", refusal: "cannot include or extend"},
	} {
		text := strings.ReplaceAll("services:\n  web:\n    image: web\n    "+tt.service+"\n"+tt.rest, "DIR", dir)
		variables := map[string]string{"COMPOSE_FILE": "compose.yaml:" + dir + "/a.yaml"}
		job, err := convertUpload(&berthv1.ParseJobRequest{Format: "compose", Text: text})
		if (err != nil) != (tt.refusal != "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("%s: %v", text, err)
		}
		listed, _ := convertUpload(&berthv1.ParseJobRequest{Format: "compose", Text: text, Variables: variables})
		if spec := job.GetSource().GetText() + listed.GetSource().GetText(); strings.Contains(spec, "classified") {
			t.Errorf("%s became:\n%s", text, spec)
		}
	}
}

func TestDockerfileIsRefused(t *testing.T) {
	_, err := convertUpload(&berthv1.ParseJobRequest{Format: "compose", File: "Dockerfile", Text: "FROM scratch\n"})
	if err == nil || !strings.Contains(problem.From(err).Remedy, "docker save") {
		t.Errorf("got %v", err)
	}
}
