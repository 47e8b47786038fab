package sim

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOversizedGzipTraceIsRefused(t *testing.T) {
	const trace = "one\ntwo\n"
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, err := io.WriteString(z, trace)
	path := filepath.Join(t.TempDir(), "trace.gz")
	if err := errors.Join(err, z.Close(), os.WriteFile(path, packed.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
	defer func(limit int64) { maxTraceBytes = limit }(maxTraceBytes)

	maxTraceBytes = int64(len(trace))
	if got, err := readFile("-pods", path, io.ReadAll); err != nil || string(got) != trace {
		t.Errorf("at the limit: read %q (error: %v), want %q", got, err, trace)
	}
	maxTraceBytes--
	if got, err := readFile("-pods", path, io.ReadAll); err == nil || !strings.Contains(err.Error(), "exceeds 7 bytes") {
		t.Errorf("over the limit: read %q (error: %v), want a size error", got, err)
	}
}
