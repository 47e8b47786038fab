package specparse

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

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

var costly = map[string]string{
	"list.hcl":  "job \"j\" {\nx = [" + strings.Repeat("1,", 450_000) + "]\n}",
	"list.yaml": "x: [" + strings.Repeat("1,", 450_000) + "]",
	// The YAML parser stores the full path in every node.
	"key.yaml": strings.Repeat("k", 50_000) + ": [" + strings.Repeat("1,", 20_000) + "]",
}

func TestMemoryLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("parses several MiB")
	}
	for file, text := range costly {
		_, err := Parse(t.Context(), &berthv1.ParseJobRequest{File: file, Text: text})
		if !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), "128 MiB of memory") {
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

func TestCancellationReleasesSlot(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 20 {
		if _, err := Parse(ctx, &berthv1.ParseJobRequest{}); !errors.Is(err, context.Canceled) || len(slots) != 0 {
			t.Fatalf("%v, %d slots in use", err, len(slots))
		}
	}
}
