package nomad

import (
	"strings"
	"testing"
	"text/template/parse"
)

var templateCases = map[string]string{
	`{{env "NOMAD_PORT_http"}} {{/* c */}}`:                                         `{{env "NOMAD_PORT_http"}} {{/* c */}}`,
	`{{- env "attr.unique.hostname" | toUpper -}}`:                                  `{{- $.node.name | upper -}}`,
	`{{ env "meta.rack" }} {{ env "attr.kernel.version" }}`:                         `{{ index $.node.meta "rack" }} {{ index $.node.attributes "kernel.version" }}`,
	`{{ range $i, $s := service "v2.db" }}{{ $s.Address }}{{ end }}`:                `{{ range $i, $s := tryService "db" "v2" }}{{ $s.address }}{{ end }}`,
	`{{ with index (nomadService "db") 0 }}{{ .Port }}{{ end }}`:                    `{{ with index (tryService "db") 0 }}{{ .port }}{{ end }}`,
	`{{ (index (service "db") 0).Port }}`:                                           `{{ (index (tryService "db") 0).port }}`,
	`{{ with nomadVar "a/b" }}{{ .user }} {{ .key.Value }}{{ end }}`:                `{{ with var "a/b" }}{{ .user }} {{ .key }}{{ end }}`,
	`{{ with $s := secret "/kv/a" }}{{ index $s.Data.data "k" }}{{ end }}`:          `{{ with $s := var "kv/a" }}{{ index $s "k" }}{{ end }}`,
	`{{ key "a" }} {{ keyOrDefault "b" "}}" }}.`:                                    `{{ (var "a").value }} {{ or (index (tryVar "b") "value") "}}" }}.`,
	`{{ if true }}a{{ else if keyExists "a" }}b{{ end }}`:                           `{{ if true }}a{{ else if tryVar "a" }}b{{ end }}`,
	`{{ with nomadVar "a" }}{{ range .Tuples }}{{ .K }}={{ .V }}{{ end }}{{ end }}`: `{{ with var "a" }}{{ range $tupleKey, $tupleValue := . }}{{ $tupleKey }}={{ $tupleValue }}{{ end }}{{ end }}`,
	`{{ nomadVar " /a/b " }} {{ secret "c/ " }}`:                                    `{{ var "a/b" }} {{ var "c" }}`,
	`{{ range $k, $v := nomadVar "a" }}{{ $v.Value }}{{ end }}`:                     `{{ range $k, $v := var "a" }}{{ $v }}{{ end }}`,
	`{{ env "NOMAD_ALLOC_INDEX" | parseInt | subtract 1 }}`:                         `{{ $.alloc.index | add (sub 0 1) }}`,

	`{{ range service "db" }}{{ .Status }}{{ end }}`:  "error: Berth has no equivalent of .Status",
	`{{ with nomadVar "a" }}{{ .Tuples }}{{ end }}`:   "error: Berth has no equivalent of .Tuples",
	`{{ service "db@dc2" }}`:                          `error: Berth has no equivalent of service "db@dc2"`,
	`{{ with secret "pki/issue" "ttl=1h" }}{{ end }}`: `error: Berth has no equivalent of secret "pki/issue" "ttl=1h"`,
	`{{ env "A" | parseInt }}`:                        "error: Berth has no equivalent of parseInt",
	`{{ define "a" }}x{{ end }}{{ template "a" . }}`:  "error: nested templates are not translated",
}

func TestTranslateTemplate(t *testing.T) {
	for text, want := range templateCases {
		got, _, err := translateTemplate(text, "", "")
		if err != nil {
			got = "error: " + err.Error()
		}
		if got != want {
			t.Errorf("%s\n got %s\nwant %s", text, got, want)
		}
	}
	if got, _, _ := translateTemplate(`{{ x }} [[ key "a" ]]`, "[[", "]]"); got != `{{ x }} [[ (var "a").value ]]` {
		t.Errorf("with custom delimiters: got %s", got)
	}
}

func FuzzTranslateTemplate(f *testing.F) {
	for text := range templateCases {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, _, err := translateTemplate(text, "", "")
		if err != nil {
			return
		}
		tree := parse.New("t")
		tree.Mode = parse.SkipFuncCheck
		if _, err := tree.Parse(got, "", "", map[string]*parse.Tree{}); err != nil || !strings.Contains(text, "{{") && got != text {
			t.Errorf("%q became %q: %v", text, got, err)
		}
	})
}
