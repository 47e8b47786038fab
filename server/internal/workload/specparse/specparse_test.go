package specparse

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/testkit/programtest"
	"github.com/berthd/berth/internal/workload/convert"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestMain(m *testing.M) { programtest.RunAsTools(m, append(Helpers, convert.Helper)...) }

// largeSpec returns almost 1 MiB of tasks, each with the given number of environment variables.
func largeSpec(format string, entries, valueSize int) *berthv1.ParseJobRequest {
	syntax := map[string]struct{ head, group, entry, endGroup, end string }{
		"hcl":  {"job \"j\" {\n", "group \"g%d\" {\ntask \"t\" {\ndriver = \"mock\"\nenv = {\n", "        KEY_%d = %q\n", "}\n}\n}\n", "}\n"},
		"yaml": {"name: j\ngroup:\n", " g%d:\n  task:\n   t:\n    driver: mock\n    env:\n", "        KEY_%d: %q\n", "", ""},
	}[format]
	text := syntax.head
	for g := 0; ; g++ {
		group := fmt.Appendf(nil, syntax.group, g)
		for i := range entries {
			group = fmt.Appendf(group, syntax.entry, i, strings.Repeat("v", valueSize))
		}
		if len(text)+len(group) > jobspec.MaxSource-20_000 {
			return &berthv1.ParseJobRequest{Format: format, Text: text + syntax.end}
		}
		text += string(group) + syntax.endGroup
	}
}

func TestLargeJobsFit(t *testing.T) {
	if testing.Short() {
		t.Skip("parses several MiB")
	}
	for _, format := range []string{"hcl", "yaml"} {
		for entries, size := range map[int]int{1: 20_000, 500: 5} {
			q := largeSpec(format, entries, size)
			job, err := Parse(t.Context(), q)
			if err != nil || len(job.GetGroups()) != strings.Count(q.GetText(), "mock") {
				t.Errorf("%s, %d entries per task: %d groups, %v", format, entries, len(job.GetGroups()), err)
			}
		}
	}
}

// costly holds specs below the size limit that are expensive to parse, and the reason for which each is refused.
var costly = map[string]struct{ text, refusal string }{
	"list.hcl":  {"job \"j\" {\nx = [" + strings.Repeat("1,", 450_000) + "]\n}", "128 MiB of memory"},
	"list.yaml": {"x: [" + strings.Repeat("1,", 450_000) + "]", "more than 100000 values"},
	"keys.yaml": {"x: {" + strings.Repeat("1,", 500_000) + "}", "128 MiB of memory"},
}

func TestMemoryLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("parses several MiB")
	}
	for file, spec := range costly {
		_, err := Parse(t.Context(), &berthv1.ParseJobRequest{File: file, Text: spec.text})
		if !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), spec.refusal) {
			t.Errorf("%s: %.200v", file, err)
		}
	}
}

func TestErrorsMatchLocalParsing(t *testing.T) {
	const text = "job \"j\" {\n  priorty = 1\n  typ = 2\n}"
	variables := map[string]string{"undeclared": "1"}
	_, want := jobspec.Parse([]byte(text), jobspec.Options{Filename: "j.hcl", Variables: variables})
	_, got := Parse(t.Context(), &berthv1.ParseJobRequest{File: "j.hcl", Text: text, Variables: variables})
	if got == nil || !proto.Equal(problem.From(got).Proto(), problem.From(want).Proto()) {
		t.Errorf("got %v, want %v", got, want)
	}
}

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

func TestComposeMemoryLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("parses several MiB")
	}
	text := "services: {web: {image: web, labels: {" + strings.Repeat("a,", 500_000) + "}}}"
	_, err := Parse(t.Context(), &berthv1.ParseJobRequest{Format: "compose", Text: text})
	if !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), "128 MiB of memory") {
		t.Errorf("%.200v", err)
	}
}
