package textenc

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestDecodeDeclared(t *testing.T) {
	const xml = `<?xml version="1.0" encoding='%s'?><a>%s</a>`
	for src, want := range map[string]string{
		"":                                      "",
		"\ufeffé":                               "é",
		"\ufeffa \ufffd":                        "a \ufffd",
		"\xff\xfe\xe9\x00\n\x00":                "é\n",
		"\xfe\xff\x00\xe9":                      "é",
		"padded\x00\x00":                        "padded\x00\x00",
		".encoding = \"windows-1252\"\nB\xfcro": ".encoding = \"windows-1252\"\nBüro",
		"# Disk\r\nencoding=\"Shift_JIS\"\r\n\x93\xfa": "# Disk\r\nencoding=\"Shift_JIS\"\r\n日",
		"\ufeff#\n.encoding = \"GBK\"\né":              "#\n.encoding = \"GBK\"\né",
		"<a>\nencoding=latin1 é</a>":                   "<a>\nencoding=latin1 é</a>",
		fmt.Sprintf(xml, "ISO-8859-1", "\xe9"):         fmt.Sprintf(xml, "ISO-8859-1", "é"),
		fmt.Sprintf(xml, "utf-16", "é"):                fmt.Sprintf(xml, "utf-16", "é"),
	} {
		if got, err := DecodeDeclared([]byte(src)); err != nil || string(got) != want {
			t.Errorf("%q: got %q and %v, want %q", src, got, err, want)
		}
	}
}

func TestInvalidTextIsRefused(t *testing.T) {
	for src, want := range map[string]string{
		"a\nB\xfcro":                        "line 2: the file is not UTF-8 text; save it as UTF-8",
		"\ufeffB\xfcro":                     "not UTF-8",
		"\xff\xfea\x00\x00\xd8b\x00":        "not UTF-8", // half of a surrogate pair
		"\xff\xfea\x00b":                    "not UTF-8", // truncated
		"a\x00b\x00":                        "UTF-16 without a byte order mark",
		"\xff\xfe\x00\x00a\x00\x00\x00":     "NUL byte", // UTF-32
		".encoding = \"UTF-8\"\n\xfc":       "not UTF-8",
		".encoding = \"unknown\"\n\xfc":     "not UTF-8",
		".encoding = \"Shift_JIS\"\n\x93\n": "line 2: the file is not shift_jis text",
	} {
		if got, err := DecodeDeclared([]byte(src)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %q and %v, want %q", src, got, err, want)
		}
	}
}

func FuzzDecodeDeclared(f *testing.F) {
	f.Add([]byte("encoding=GBK\n\xc8\xd5"))
	f.Fuzz(func(t *testing.T, data []byte) {
		text, err := DecodeDeclared(data)
		if replacement := []byte("\ufffd"); err == nil && (!utf8.Valid(text) || bytes.Count(text, replacement) > bytes.Count(data, replacement)) {
			t.Errorf("%q became %q", data, text)
		}
	})
}

func TestTrimBOM(t *testing.T) {
	for text, want := range map[string]string{"": "", "\ufeff": "", "\xef\xbb": "\xef\xbb", "\ufeffa\x00\xff": "a\x00\xff", "a\ufeff": "a\ufeff"} {
		if got, raw := TrimBOM(text), TrimBOM([]byte(text)); got != want || string(raw) != want {
			t.Errorf("TrimBOM(%q) = %q and %q, want %q", text, got, raw, want)
		}
	}
}
