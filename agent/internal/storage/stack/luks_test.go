package stack

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestCreateHeaderRetriesOnlyTheTimerFault(t *testing.T) {
	const timer = "Unable to get accurate CPU usage"
	for _, c := range []struct {
		message         string
		failures, calls int
		ok              bool
	}{
		{timer, 3, 4, true},
		{timer, 1000, headerAttempts, false},
		{"Permission denied", 1, 1, false},
	} {
		dir := t.TempDir()
		script := fmt.Sprintf("#!/bin/sh\nprintf x >>$0.calls\nread -r calls <$0.calls\n[ ${#calls} -gt %d ] || { echo %s >&2; exit 1; }\n", c.failures, c.message)
		if err := os.WriteFile(filepath.Join(dir, "qemu-img"), []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
		t.Setenv("PATH", dir)
		err := createHeader(t.Context(), "header", "key")
		calls, _ := os.ReadFile(filepath.Join(dir, "qemu-img.calls"))
		if (err == nil) != c.ok || len(calls) != c.calls {
			t.Errorf("%d times %q: %v after %d calls, want %d", c.failures, c.message, err, len(calls), c.calls)
		}
	}
}
