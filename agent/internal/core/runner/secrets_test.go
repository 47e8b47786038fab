package runner

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/core/store"
)

func TestRunningTaskKeepsItsSecretsDirectory(t *testing.T) {
	l, running := Layout{Data: t.TempDir()}, store.TaskKey{Alloc: "a1", Task: "running"}
	mounted := l.dirs(running).Secrets
	if err := errors.Join(os.MkdirAll(mounted, 0o777), os.Chmod(mounted, 0o777)); err != nil {
		t.Fatal(err)
	}
	l.Secrets = t.TempDir()
	if got := l.dirs(running).Secrets; got != mounted {
		t.Errorf("the directory moved from %s to %s", mounted, got)
	}
	if got := l.dirs(store.TaskKey{Alloc: "a1", Task: "new"}).Secrets; !strings.HasPrefix(got, l.Secrets) {
		t.Errorf("a new task uses %s", got)
	}
}
