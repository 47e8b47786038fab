package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

var levels = []Durability{NoSync, SyncFile, SyncDir}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantContent(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s holds %.40q (error: %v), want %q", path, got, err, want)
	}
}

func wantNames(t *testing.T, dir string, want ...string) {
	t.Helper()
	got, err := fs.Glob(os.DirFS(dir), "*")
	if slices.Sort(want); err != nil || !slices.Equal(got, want) {
		t.Errorf("the directory holds %q (error: %v), want %q", got, err, want)
	}
}

func TestWrite(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	dir, name := t.TempDir(), strings.Repeat("n", 255) // the longest valid name
	path := filepath.Join(dir, name)
	for _, level := range levels {
		for mode, content := range map[fs.FileMode]string{0o600: "private", 0o664: "", 0o400: "read-only"} {
			check(t, Write(path, []byte(content), mode, level))
			wantContent(t, path, content)
			wantNames(t, dir, name)
			info, err := os.Stat(path)
			check(t, err)
			if info.Mode() != mode {
				t.Errorf("the mode is %v, want %v", info.Mode(), mode)
			}
		}
	}
}

func TestFailedWriteKeepsTheOldFile(t *testing.T) {
	// RLIMIT_FSIZE applies to a whole process, including the log that go test keeps for its cache.
	const childEnv = "BERTH_TEST_FILE_SIZE_LIMIT"
	if os.Getenv(childEnv) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), childEnv+"=1")
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
			t.Fatalf("child process: %v\n%s", err, out)
		}
		return
	}
	var limit syscall.Rlimit
	check(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit))
	check(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 100, Max: limit.Max}))
	defer func() { check(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit)) }()

	dir := t.TempDir()
	path := filepath.Join(dir, "state")
	for _, level := range levels {
		check(t, Write(path, []byte("old"), 0o600, level))
		err := Write(path, make([]byte, 200), 0o600, level)
		if !errors.Is(err, syscall.EFBIG) || !strings.Contains(err.Error(), path) {
			t.Errorf("got %v, want EFBIG for %s", err, path)
		}
		wantContent(t, path, "old")
		wantNames(t, dir, "state")
	}
}

func TestFailedRenameLeavesNoTemporaryFile(t *testing.T) {
	dir := t.TempDir()
	check(t, os.Mkdir(filepath.Join(dir, "state"), 0o700))
	if Write(filepath.Join(dir, "state"), nil, 0o600, NoSync) == nil {
		t.Error("Write replaced a directory")
	}
	wantNames(t, dir, "state")
}

func TestSymbolicLinkIsReplaced(t *testing.T) {
	dir := t.TempDir()
	link, target := filepath.Join(dir, "link"), filepath.Join(dir, "target")
	check(t, errors.Join(os.WriteFile(target, []byte("old"), 0o600), os.Symlink(target, link)))
	check(t, Write(link, []byte("new"), 0o600, NoSync))
	wantContent(t, link, "new")
	wantContent(t, target, "old")
}

func TestOnlyStaleTemporaryFilesAreDeleted(t *testing.T) {
	dir := t.TempDir()
	create := func(pattern string, age time.Duration) string {
		f, err := os.CreateTemp(dir, pattern)
		check(t, err)
		check(t, errors.Join(f.Close(), os.Chtimes(f.Name(), time.Time{}, time.Now().Add(-age))))
		return filepath.Base(f.Name())
	}
	create(tempPattern, 2*staleAge)
	inUse, unrelated := create(tempPattern, 0), create(".notes-*"+TempExt, 2*staleAge)
	check(t, Write(filepath.Join(dir, "state"), nil, 0o600, NoSync))
	wantNames(t, dir, inUse, unrelated, "state")
	Clean(dir)
	wantNames(t, dir, unrelated, "state")
}

func TestConcurrentWritersNeverMix(t *testing.T) {
	const size = 16 << 10
	dir := t.TempDir()
	path := filepath.Join(dir, "state")
	var wg sync.WaitGroup
	for _, letter := range []string{"a", "b", "c", "d"} {
		wg.Go(func() {
			for range 20 {
				writeErr := Write(path, []byte(strings.Repeat(letter, size)), 0o600, NoSync)
				got, err := os.ReadFile(path)
				if err = errors.Join(writeErr, err); err != nil || len(got) != size || strings.Trim(string(got), string(got[:1])) != "" {
					t.Errorf("read %d bytes (error: %v), want the %d bytes of one writer", len(got), err, size)
					return
				}
			}
		})
	}
	wg.Wait()
	wantNames(t, dir, "state")
}
