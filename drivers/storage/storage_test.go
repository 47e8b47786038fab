package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers/lease"
)

func TestOpen(t *testing.T) {
	for _, c := range []struct {
		mark    string
		term    time.Duration
		message string
	}{
		{`{"name": "fast"}`, lease.DefaultTerm, ""},
		{`{"name": "fast", "lease": "20s"}`, 20 * time.Second, ""},
		{"", 0, "not mounted or not initialized"},
		{`{"name": "slow"}`, 0, `is the storage "slow"`},
		{`fast`, 0, "cannot be read"},
		{`{"name": "fast", "lease": "1s"}`, 0, `invalid lease term "1s"`},
		{`{"name": "fast", "lease": "soon"}`, 0, `invalid lease term "soon"`},
	} {
		dir := t.TempDir()
		if c.mark != "" {
			if err := os.WriteFile(filepath.Join(dir, MarkFile), []byte(c.mark), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		term, err := Open(dir, "fast")
		if term != c.term || (err == nil) != (c.message == "") || err != nil && !strings.Contains(err.Error(), c.message) {
			t.Errorf("%q: %s, %v", c.mark, term, err)
		}
	}
}
