package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/testkit/powercut"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func saveText(ctx context.Context, path string) error {
	_, err := SaveFile(ctx, path, func(w io.Writer) error {
		_, err := io.WriteString(w, "new")
		return err
	})
	return err
}

func wantSaved(t *testing.T, path string) {
	t.Helper()
	if got, err := os.ReadFile(path); string(got) != "new" {
		t.Errorf("%s holds %q, %v", path, got, err)
	}
}

func TestSaveFileKeepsLinksAndPipes(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(os.MkdirAll("offsite/deep", 0o700), os.WriteFile("offsite/old", nil, 0o600), syscall.Mkfifo("pipe", 0o600),
		os.Symlink("offsite/old", "link"), os.Symlink("offsite/deep", "dir"), os.Symlink("../missing", "dir/dangling"), os.Symlink("loop", "loop")); err != nil {
		t.Fatal(err)
	}
	for link, target := range map[string]string{"link": "offsite/old", "dir/dangling": "offsite/missing"} {
		if err := saveText(t.Context(), link); err != nil {
			t.Error(err)
		}
		wantSaved(t, target)
	}
	failure := errors.New("the server went away")
	if _, err := SaveFile(t.Context(), "link", func(io.Writer) error { return failure }); !errors.Is(err, failure) {
		t.Errorf("error = %v", err)
	}
	wantSaved(t, "offsite/old")
	for _, path := range []string{"offsite", "loop", "nowhere/file"} {
		if saveText(t.Context(), path) == nil {
			t.Errorf("saved to %s", path)
		}
	}

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := saveText(cancelled, "pipe"); !errors.Is(err, context.Canceled) {
		t.Errorf("a pipe without a reader: %v", err)
	}
	saved := make(chan error, 1)
	go func() { saved <- saveText(t.Context(), "pipe") }()
	wantSaved(t, "pipe")
	if err := <-saved; err != nil {
		t.Error(err)
	}
}

func TestSavedFilesSurvivePowerCut(t *testing.T) {
	disk := powercut.Enter(t)
	if disk == nil {
		return
	}
	cutAfter := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		disk.Cut()
	}
	backup := filepath.Join(disk.Dir, "berth.snap")
	cutAfter(saveText(t.Context(), backup))
	wantSaved(t, backup)

	getenv := func(name string) string { return map[string]string{"HOME": disk.Dir}[name] }
	cutAfter(Login{Token: "secret"}.write(LoginPath(getenv)))
	if saved, err := LoadLogin(getenv); saved.Token != "secret" {
		t.Errorf("the login was lost: %v", err)
	}

	dir, imported := filepath.Join(disk.Dir, "server"), 0
	_, err := identity.IssueAdminToken(dir, time.Hour)
	cutAfter(err)
	if err := identity.ImportAdminTokens(dir, func(*berthv1.Token) error { imported++; return nil }); imported != 1 {
		t.Errorf("the admin token was lost: %v", err)
	}
}
