package nomad

import (
	"strings"
	"testing"

	"github.com/berthd/berth/internal/lib/envfile"
)

var envValues = map[string]string{
	"A=5432 # the default":     "5432",
	"A=a#b":                    "a",
	"A= # nothing":             "",
	`A="a # b" # c`:            "a # b",
	"# B=1 # x\nA = b c ":      "b c",
	`A=un 'single\' "\"dq " #`: `un single\ "dq `,
	`A={"k":"v"}`:              "{k:v}",
}

func TestEnvTemplatesKeepTheirValues(t *testing.T) {
	for text, want := range envValues {
		translated, exact := translateEnvFile(text, "", "")
		if env, err := envfile.Parse(translated); err != nil || !exact || env["A"] != want {
			t.Errorf("%s became %q: got %q, %v; want %q", text, translated, env["A"], err, want)
		}
	}
	for text, want := range map[string]string{
		`A={{ printf "#%s" "}}" }} # {{ 1 }}`:           "A={{ printf \"#%s\" \"}}\" }} \n# {{ 1 }}",
		`{{ with $x := 1 }}A="{{ . }}"{{ end }}` + "\n": `{{ with $x := 1 }}A="{{ . }}"{{ end }}` + "\n",
	} {
		if got, exact := translateEnvFile(text, "", ""); got != want || !exact {
			t.Errorf("%s: got %q, %t", text, got, exact)
		}
	}
	if _, exact := translateEnvFile(`A=-x "{{ 1 }}"`, "", ""); exact {
		t.Error("mixed quotes around an action are reported as exact")
	}
}

func FuzzTranslateEnvFile(f *testing.F) {
	for text := range envValues {
		f.Add(text)
	}
	f.Add("A={{ 1 }")
	f.Fuzz(func(t *testing.T, text string) {
		if got, _ := translateEnvFile(text, "", ""); !strings.ContainsAny(text, `#"'`) && got != text {
			t.Errorf("%q became %q", text, got)
		}
	})
}
