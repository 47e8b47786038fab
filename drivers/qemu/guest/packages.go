package guest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/lib/debs"
)

// run returns a program's output. An error includes the end of its stderr.
func run(ctx context.Context, dir, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	var out, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &stderr
	err := cmd.Run()
	if errors.Is(err, exec.ErrNotFound) {
		return "", fmt.Errorf("%s is not installed", program)
	}
	if err != nil {
		lines := strings.TrimSpace(stderr.String())
		return "", fmt.Errorf("%s: %w: %s", program, err, lines[max(0, len(lines)-300):])
	}
	return out.String(), nil
}

// Unpacked returns a cached directory with the contents of Debian packages, without their
// dependencies. Nothing is installed. It skips the test if the packages cannot be fetched.
func Unpacked(t testing.TB, packages ...string) string {
	t.Helper()
	caches, err := os.UserCacheDir()
	sum := sha256.Sum256([]byte(strings.Join(packages, " ")))
	dir := filepath.Join(caches, "berth-guests", fmt.Sprintf("unpacked-%x", sum[:6]))
	if err == nil {
		err = os.MkdirAll(filepath.Dir(dir), 0o755)
	}
	if err == nil {
		err = buildOnce(dir, func(part string) error { return debs.Unpack(t.Context(), runtime.GOARCH, part, packages...) })
	}
	if err != nil {
		t.Skipf("cannot fetch Debian packages: %v", err)
	}
	return dir
}

// SharedLVM returns the directory of Unpacked with LVM, sanlock and udev, which run only in guests.
func SharedLVM(t testing.TB) string {
	t.Helper()
	return Unpacked(t, strings.Fields("lvm2 lvm2-lockd dmsetup sanlock udev libsanlock1 libsanlock-client1 libdlm3 libdevmapper1.02.1 libdevmapper-event1.02.1 libaio1")...)
}
