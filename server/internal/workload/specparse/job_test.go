package specparse

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestComposeUsesUploadedFiles(t *testing.T) {
	job, err := Parse(t.Context(), &berthv1.ParseJobRequest{
		Format: "compose", File: "compose.yaml",
		Text: "services:\n  web:\n    image: web:${TAG}\n    env_file: web.env\n    volumes: [./html:/html]\n",
		Variables: map[string]string{
			"BERTH_NAMESPACE": "red", "COMPOSE_PROJECT_NAME": "shop", "./.env": "TAG=7\r\n", "./web.env": "MODE=fast",
			"./compose.override.yaml": "services: {web: {user: nobody}}",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`job "shop"`, `"red"`, `"web:7"`, `"fast"`, `"nobody"`, "/srv/shop/html"} {
		if text := job.GetSource().GetText(); !strings.Contains(text, want) {
			t.Errorf("no %s in:\n%s", want, text)
		}
	}
}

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
		job, err := parseJob(&berthv1.ParseJobRequest{Format: "compose", Text: text})
		if (err != nil) != (tt.refusal != "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("%s: %v", text, err)
		}
		listed, _ := parseJob(&berthv1.ParseJobRequest{Format: "compose", Text: text, Variables: variables})
		if spec := job.GetSource().GetText() + listed.GetSource().GetText(); strings.Contains(spec, "classified") {
			t.Errorf("%s became:\n%s", text, spec)
		}
	}
}

func TestDockerfileIsRefused(t *testing.T) {
	_, err := parseJob(&berthv1.ParseJobRequest{Format: "compose", File: "Dockerfile", Text: "FROM scratch\n"})
	if err == nil || !strings.Contains(problem.From(err).Remedy, "docker save") {
		t.Errorf("got %v", err)
	}
}
