package ui

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
	"pgregory.net/rapid"
)

func TestYAMLWriter(t *testing.T) {
	var b strings.Builder
	w := &YAMLWriter{W: &b}
	for _, text := range []string{`{"z":"3","a":[{"on":true,"n":1},[],"no","=",["a b",null]],"m":{},"s":"a\nb: c"}`, "text\n", "[]"} {
		fmt.Fprint(w, text)
	}
	const want = `z: "3"
a:
  - "on": true
    "n": 1
  - []
  - "no"
  - "="
  - - a b
    - null
m: {}
s: |-
  a
  b: c
text
---
[]
`
	if b.String() != want {
		t.Errorf("got:\n%s", b.String())
	}
}

func TestYAMLKeepsStrings(t *testing.T) {
	text := rapid.OneOf(rapid.String(), rapid.StringMatching(`[-a0_.:#/ ]{0,5}`), rapid.StringMatching("[a \t\r\n#\u0085\u2028]{0,6}"), rapid.SampledFrom([]string{"1.10", "no", "<<", "Null", "~", "1e3", "0x1", "2026-01-02"}))
	rapid.Check(t, func(t *rapid.T) {
		want := map[string]any{"list": []any{text.Draw(t, "item"), map[string]any{"k": text.Draw(t, "value")}}}
		raw, _ := json.Marshal(want)
		var b strings.Builder
		var got map[string]any
		if _, err := (&YAMLWriter{W: &b}).Write(raw); err != nil {
			t.Fatal(err)
		}
		if err := yaml.Unmarshal([]byte(b.String()), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%s was read as %#v: %v", b.String(), got, err)
		}
	})
}
