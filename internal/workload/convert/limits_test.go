package convert

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// lines formats a line for each number from 1 to n. The format's arguments are the number and its predecessor.
func lines(n int, format string) string {
	var b strings.Builder
	for i := 1; i <= n; i++ {
		fmt.Fprintf(&b, format+"%.0[1]s\n", fmt.Sprint(i), fmt.Sprint(i-1))
	}
	return b.String()
}

func TestLimits(t *testing.T) {
	const service = "services:\n  a:\n    image: a\n"
	deep := "x-deep: " + strings.Repeat("[", 2000) + strings.Repeat("]", 2000) + "\n"
	dir := t.TempDir()
	for name, text := range map[string]string{"deep.yaml": service + deep, "bomb.env": "V0=x\n" + lines(60, "V%[1]s=${V%[2]s}${V%[2]s}")} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for src, want := range map[string]string{
		service + deep:           "nest deeper",
		"include: [deep.yaml]\n": "nest deeper",
		service + "    extends: {file: deep.yaml, service: a}\n":                      "nest deeper",
		service + "x-0: &a0 [x]\n" + lines(25, "x-%[1]s: &a%[1]s [*a%[2]s, *a%[2]s]"): "after expanding aliases",
		service + "x-self: &a [*a]\n":                                                 "nest deeper",
		service + "    env_file: bomb.env\n":                                          "expand to more",
		service + "    env_file: /dev/zero\n":                                         "not a regular file",
		service + "    user: " + strings.Repeat("${A:-", 5000) + "\n":                 "refers to more",
		service + "    ports: [\"1-65535:1-65535\"]\n":                                "port ranges",
		service + lines(300, "  s%[1]s: {image: a}"):                                  "the limit is 256",
		service + "    depends_on: [b]\n  b: {image: b, depends_on: [a]}\n":           "a -> b -> a",
		service + "    depends_on: [b]\n":                                             `depends on "b"`,
		"job \"j\" {\nmeta {\n" + lines(2000, "k%[1]s = 1") + "}\n}":                  "more than 1024 entries",
		"apiVersion: v1\nkind: Pod\n---\napiVersion: v1\nkind: Service\n":             "no metadata.name",
		`{"kind": "Pod", "apiVersion": "v1"}`:                                         "no metadata.name",
		"services:\n\u00a0\u00a0a:\n    image: a\n":                                   "no-break space",
		service + strings.Repeat("---\n"+service, 100):                                "YAML documents",
		"services:\n\ta: {}\n":                                                        "line 2 is indented with a tab",
		"services:\n  a:\n    image:\u00a0a\n":                                        "no-break space",
		"job \"j\" {\n  a = <<EOT \nb\nEOT\n}":                                        "after the heredoc marker",
	} {
		if _, err := Convert(t.Context(), []byte(src), translate.Options{Dir: dir}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80q: got %v, want %q", src, err, want)
		}
	}
}

// A search of every path through these services would never end.
func TestDenseDependencies(t *testing.T) {
	src, earlier := "services:\n  s0: {image: a, volumes: [/v]}\n", "s0"
	for i := 1; i < 50; i++ {
		src += fmt.Sprintf("  s%d: {image: a, depends_on: [%s], volumes_from: [%[2]s]}\n", i, earlier)
		earlier += fmt.Sprintf(", s%d", i)
	}
	r, err := Convert(t.Context(), []byte(src), translate.Options{Dir: t.TempDir()})
	if err != nil || r.Invalid != nil {
		t.Fatal(err, r)
	}
	if n := len(r.Job.GroupNamed("s49").GetGroupDependencies()); n != 49 {
		t.Errorf("the last group waits for %d groups", n)
	}
}

func TestEncodingsAndLineEnds(t *testing.T) {
	for _, text := range []string{
		"# app\nname: p\nservices:\n  a:\n    image: a\n    command: |\n      echo é\n",
		"# app\njob \"j\" {\n  meta {\n    a = <<EOT\né\nEOT\n  }\n}\n",
	} {
		want, err := Convert(t.Context(), []byte(text), translate.Options{})
		if err != nil {
			t.Fatal(err)
		}
		wide, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+text)))
		for _, src := range []string{"\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"), strings.ReplaceAll(text, "\n", "\r"), string(wide)} {
			if got, err := Convert(t.Context(), []byte(src), translate.Options{}); err != nil || !bytes.Equal(got.Spec, want.Spec) {
				t.Errorf("%q: got %v, %+v", src, err, got)
			}
		}
		for _, src := range []string{strings.ReplaceAll(text, "é", "\xe9"), string(wide[2:])} {
			if _, err := Convert(t.Context(), []byte(src), translate.Options{}); err == nil || !strings.Contains(err.Error(), "save it as UTF-8") {
				t.Errorf("%q: got %v", src, err)
			}
		}
	}
}
