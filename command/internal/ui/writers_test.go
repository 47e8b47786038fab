package ui

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// TestPrefixWriter checks that the output does not depend on how the input is split into writes.
func TestPrefixWriter(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		chunks := rapid.SliceOf(rapid.StringMatching(`[ab\n]{0,6}`)).Draw(t, "chunks")
		var got, want strings.Builder
		w := NewPrefixWriter(&got, "> ")
		for _, chunk := range chunks {
			if n, err := w.Write([]byte(chunk)); n != len(chunk) || err != nil {
				t.Fatalf("Write(%q) = %d, %v", chunk, n, err)
			}
			if got.Len() > 0 && !strings.HasSuffix(got.String(), "\n") {
				t.Fatalf("wrote a partial line: %q", got.String())
			}
		}
		w.Flush()
		for line := range strings.Lines(strings.Join(chunks, "")) {
			want.WriteString("> " + strings.TrimSuffix(line, "\n") + "\n")
		}
		if got.String() != want.String() {
			t.Fatalf("got %q, want %q", got.String(), want.String())
		}
	})
}

func TestPrefixWriterBoundsItsBuffer(t *testing.T) {
	var got strings.Builder
	w := NewPrefixWriter(&got, "> ")
	for range 3 * maxLine / 1024 {
		_, _ = w.Write([]byte(strings.Repeat("x", 1024)))
	}
	if lines := strings.Count(got.String(), "\n"); lines != 3 {
		t.Errorf("got %d lines before Flush, want 3", lines)
	}
}
