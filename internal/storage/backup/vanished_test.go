package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestOnlyDeletedFilesMayBeSkipped(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "present"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		items []string
		want  bool
	}{
		{nil, false},
		{[]string{"gone", filepath.Join(dir, "gone"), "present/was-a-directory"}, true},
		{[]string{"gone", "present"}, false},
		{[]string{""}, false},
	} {
		s := &skippedFiles{dir: dir, began: time.Now().Add(time.Minute)}
		for _, item := range c.items {
			fmt.Fprint(s, `{"message_type":"error","error":{},`)
			fmt.Fprintf(s, "\"item\":%q}\nWarning: at least one source file could not be read\n", item)
		}
		if s.onlyVanished() != c.want {
			t.Errorf("%q: want %t", c.items, c.want)
		}
	}
}
