package invisible

import "testing"

func TestLine(t *testing.T) {
	for text, want := range map[string]string{"a\r\n\x1b[b": "a   [b", "äöüäöüäöü": "äöüäöü", "a\xffb": "a\ufffdb", "a\u202eb": "a b"} {
		if got := Line(text, 6); got != want {
			t.Errorf("Line(%q) = %q, want %q", text, got, want)
		}
	}
}
