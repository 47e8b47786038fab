package imagestore

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"
)

func TestCorruptFileIsDiscarded(t *testing.T) {
	const content = "the content of a layer"
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content)))
	for _, c := range []struct {
		name, onDisk   string
		age            time.Duration
		replaced       bool // by an intact copy, while the file is open
		fails, remains bool
	}{
		{name: "intact", onDisk: content, age: time.Hour, remains: true},
		{name: "changed", onDisk: strings.ToUpper(content), age: time.Hour, fails: true},
		{name: "truncated", onDisk: content[:5], age: time.Hour, fails: true},
		{name: "empty", age: time.Hour, fails: true},
		{name: "still being copied", onDisk: content[:5], remains: true},
		{name: "repaired", onDisk: content[:5], age: time.Hour, replaced: true, fails: true, remains: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			s, err := Open(t.TempDir())
			must(err)
			path, modified := s.path(digest), time.Now().Add(-c.age)
			must(errors.Join(os.WriteFile(path, []byte(c.onDisk), 0o600), os.Chtimes(path, modified, modified)))
			f, err := s.Open(digest, 0)
			must(err)
			defer f.Close()
			if c.replaced {
				in, err := s.Begin()
				must(err)
				defer in.Abort()
				_, err = io.WriteString(in, content)
				must(errors.Join(err, in.Commit()))
			}
			got, err := io.ReadAll(f)
			if (err != nil) != c.fails || c.fails && len(got) > 0 || !c.fails && string(got) != c.onDisk {
				t.Errorf("read %q, %v", got, err)
			}
			if has, reported := s.Has(digest), len(s.corrupt) > 0; has != c.remains || reported == c.remains {
				t.Errorf("the file remains: %t, and was reported: %t", has, reported)
			}
		})
	}
}
