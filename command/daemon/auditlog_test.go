package daemon

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestAuditLogFollowsItsPath(t *testing.T) {
	for name, rotate := range map[string]func(path string) error{
		"rename": func(path string) error { return os.Rename(path, path+".1") },
		"delete": os.Remove,
		"replace": func(path string) error {
			return errors.Join(os.Rename(path, path+".1"), os.WriteFile(path, nil, 0o600))
		},
		"truncate": func(path string) error { return os.Truncate(path, 0) },
	} {
		for _, configured := range []string{"audit.log", "link"} {
			t.Run(name+"/"+configured, func(t *testing.T) {
				dir := t.TempDir()
				path := filepath.Join(dir, "audit.log")
				linkErr := os.Symlink(path, filepath.Join(dir, "link"))
				log, err := openAuditLog(filepath.Join(dir, configured))
				write := func(text string) error { _, err := io.WriteString(log, text); return err }
				if err := errors.Join(linkErr, err, write("before\n"), rotate(path), write("after\n"), log.Close()); err != nil {
					t.Fatal(err)
				}
				if got, _ := os.ReadFile(path); string(got) != "after\n" {
					t.Errorf("the log holds %q", got)
				}
			})
		}
	}
}
