package diagnostics

import (
	"fmt"
	"strings"
	"testing"
)

func TestLogKeepsTheLatestWholeLines(t *testing.T) {
	var l Log
	for i := range 50_000 {
		fmt.Fprintf(&l, "line %d\n", i)
	}
	got := l.String()
	if len(got) > maxLog || len(got) < maxLog/2 || !strings.HasPrefix(got, "line ") || !strings.HasSuffix(got, "line 49999\n") {
		t.Errorf("the log has %d bytes, from %.20q to %q", len(got), got, got[len(got)-20:])
	}
}
