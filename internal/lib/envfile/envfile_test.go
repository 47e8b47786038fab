package envfile

import (
	"strconv"
	"strings"
	"testing"
)

func TestValues(t *testing.T) {
	for text, want := range map[string]string{
		"\ufeffA=1\r\n":               "1",
		"# comment\n\n export A = 1 ": "1",
		"A=1\nA=2":                    "2",
		"A=pa$$word # kept":           "pa$$word # kept",
		`A="x\ty\"" # comment`:        "x\ty\"",
		`A="\$HOME C:\dir"`:           `$HOME C:\dir`,
		`A='\n $x' # comment`:         `\n $x`,
		`A='it's'`:                    "it's",
		"A=\"one\r\ntwo\"\r\nB=1":     "one\ntwo",
		"A='one\n#two'\nb.c-d=1":      "one\n#two",
	} {
		if env, err := Parse(text); err != nil || env["A"] != want {
			t.Errorf("Parse(%q) = %q, %v; want A=%q", text, env, err, want)
		}
	}
}

func TestComments(t *testing.T) {
	for text, want := range map[string]string{
		"A=5432 # the default":  "5432",
		"A=a#b\t# tab":          "a#b",
		"A= # empty":            "",
		"A=#fff":                "#fff",
		`A="a # b" # c`:         "a # b",
		"A='a' # not 'b'":       "a",
		"# CR only\rA=1\rB=2\r": "1",
	} {
		env, err := ParseWithComments(text)
		if got, ok := env["A"]; err != nil || !ok || got != want {
			t.Errorf("ParseWithComments(%q) = %q, %v; want A=%q", text, env, err, want)
		}
	}
}

func TestErrors(t *testing.T) {
	for text, want := range map[string]string{
		"A='1\n2'\nsecret": "line 3: expected KEY=value",
		"A\u00a0=1":        "line 1: expected KEY=value, but the key has a no-break space (U+00A0)",
		"1A=1":             "line 1: expected KEY=value",
		"\nA=\"secret":     "line 2: A: missing closing quote",
		`A="x"secret`:      "line 1: A: unexpected text after the closing quote",
		`A="\x00"`:         "line 1: A contains a NUL byte",
	} {
		if _, err := Parse(text); err == nil || err.Error() != want {
			t.Errorf("Parse(%q): got %v, want %s", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, s := range []string{"A=1", "A='\n'#", "export A=\"\\", "é\xff\r\n"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = Parse(text) // must not panic
		_, _ = ParseWithComments(text)
		env, err := Parse("A=" + strconv.Quote(text))
		if !strings.Contains(text, "\x00") && (err != nil || env["A"] != text) {
			t.Errorf("quoted %q became %q, %v", text, env["A"], err)
		}
	})
}
