package placeholder

import (
	"strings"
	"testing"
)

func lookup(name string) (string, bool) {
	value, ok := map[string]string{"node.name": "n1", "meta.a b": "spaced", "D": "${node.name}", "BERTH_PORT_a-b": "80"}[name]
	return value, ok
}

func TestExpand(t *testing.T) {
	for text, want := range map[string]string{
		"${node.name} ${ node.name }": "n1 n1",
		`${meta["a b"]}`:              "spaced",
		"${BERTH_PORT_a-b}":           "80",
		"${D}":                        "${node.name}",
		"$${D} $$${D}":                "${D} $${D}",
		"${f} ${f%.txt} ${#a} ${":     "${f} ${f%.txt} ${#a} ${",
		"${BERTH_X:-1} ${env:HOME}":   "${BERTH_X:-1} ${env:HOME}",
		"${x:-${node.name}}":          "${x:-n1}",
		"${node.rack}":                "${node.rack} is not defined",
		"${BERTH_NONE}":               "${BERTH_NONE} is not defined",
		"a ${node.name":               "${node.name has no closing brace",
	} {
		got, err := Expand(text, lookup)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("Expand(%q) = %q, want %q", text, got, want)
		}
	}
}

func TestExpandReserved(t *testing.T) {
	const want = "n1 ${node.name} ${node.rack} ${D} $${D}"
	if got := ExpandReserved("${node.name} $${node.name} ${node.rack} ${D} $${D}", lookup); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzEscape(f *testing.F) {
	for _, s := range []string{"${node.name}", "$${node.name}$$${BERTH_X}", `${meta["a b"]}${`, "${${node.name}}"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := ExpandReserved(EscapeReserved(text), lookup); got != text {
			t.Errorf("EscapeReserved: %q became %q", text, got)
		}
		if got, err := Expand(strings.ReplaceAll(text, "${", "$${"), lookup); err != nil || got != text {
			t.Errorf("escaping every ${: %q became %q, %v", text, got, err)
		}
	})
}
