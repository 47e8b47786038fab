// Package backup stores incremental, encrypted backups in restic repositories, one for each
// namespace at each backup target. A repository holds everything that a restore needs, so another
// cluster, or restic alone, can read it with the password. Each backup records the identity of its
// namespace, and a namesake sees it only after adopting it.
//
// The volume orders of agents, the VM backups of package agent/internal/storage/backup and package cluster call it.
package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/internal/lib/hostos"
	"github.com/berthd/berth/internal/lib/streamio"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// lockWait is how long a command waits for another node's exclusive lock.
	lockWait = 35 * time.Minute // restic regards a lock as stale after 30 minutes
	// exitWait is how long an interrupted restic gets to remove its lock.
	exitWait = 10 * time.Second
)

var (
	// errLocked means that another restic holds a conflicting lock.
	errLocked error = problem.New(problem.Unavailable, "target", "the backup repository is locked by another operation")
	// errUnwritable means that restic cannot write its lock, as at a full or read-only target.
	errUnwritable = errors.New("cannot write to the backup repository")
	// errNoSpace means that a restore has filled its volume.
	errNoSpace error = problem.New(problem.Exhausted, "size", "the backup's files do not fit into the new volume").WithRemedy("restore with a larger size")
	// stackFrame matches a function and its file in the stack traces that restic prints with some errors.
	stackFrame = regexp.MustCompile(`(?m)^\S+\n\t\S+:\d+$`)
)

// Repository is a namespace's backups at a target. They are in one restic repository, or after damage in
// several.
type Repository struct {
	// root is the target's location.
	root, namespace string
	// dir is root, or "" for S3.
	dir  string
	list lister
	// s3 is nil for a directory.
	s3    *s3Store
	scope *berthv1.BackupScope
	env   []string
	// cacheDir is "" if nothing is cached.
	cacheDir string
	// cacheKey protects the cached records of snapshots.
	cacheKey []byte
	// recordSalt is the process's secret part of the key of those records.
	recordSalt string
	// listed is the result of the last listing.
	listed atomic.Pointer[listing]
}

// Open is like OpenAccess without a scope.
func Open(target *berthv1.BackupTarget, credentials map[string]string, namespace, cacheDir string) (*Repository, error) {
	return OpenAccess(&berthv1.BackupAccess{Target: target, Credentials: credentials}, namespace, cacheDir)
}

// OpenAccess returns a namespace's backups at a target, without accessing it. It shows only those that
// belong to the scope's owner. cacheDir may be empty.
func OpenAccess(access *berthv1.BackupAccess, namespace, cacheDir string) (*Repository, error) {
	if namespace == "" || !filepath.IsLocal(namespace) || strings.ContainsAny(namespace, "/.") {
		return nil, problem.New(problem.Invalid, "namespace", "invalid namespace %q", namespace)
	}
	r, err := openTarget(access)
	if err != nil {
		return nil, err
	}
	if r.namespace = namespace; cacheDir != "" {
		r.cacheDir = cacheDir
		r.cacheKey = []byte(access.GetCredentials()["password"])
		r.recordSalt = processSalt()
	}
	return r, nil
}

func openTarget(access *berthv1.BackupAccess) (*Repository, error) {
	location, credentials := access.GetTarget().GetLocation(), access.GetCredentials()
	r := &Repository{root: strings.TrimSuffix(location, "/"), scope: access.GetScope()}
	items := [][2]string{{"password", "RESTIC_PASSWORD"}}
	switch {
	case strings.HasPrefix(location, "s3:"):
		// Without keys, restic would use the node's own cloud identity.
		items = append(items, [2]string{"access_key", "AWS_ACCESS_KEY_ID"}, [2]string{"secret_key", "AWS_SECRET_ACCESS_KEY"})
		r.s3 = &s3Store{r.root, credentials["access_key"], credentials["secret_key"]}
		r.list = r.s3.list
	case filepath.IsAbs(location):
		r.dir, r.list = location, listDirectory(location)
	default:
		return nil, problem.New(problem.Invalid, "location", "invalid backup location %q", location).
			WithRemedy("use an absolute directory or s3:https://HOST/BUCKET")
	}
	for _, item := range items {
		if credentials[item[0]] == "" {
			return nil, problem.New(problem.Invalid, "credentials", "variable %s has no item %q", access.GetTarget().GetCredentials(), item[0]).WithRemedy("add it with berth var put")
		}
		r.env = append(r.env, item[1]+"="+credentials[item[0]])
	}
	r.env = append(r.env, "LC_ALL=C", "TZ=UTC", "RESTIC_PROGRESS_FPS=0.01")
	for _, name := range []string{"PATH", "TMPDIR", "SSL_CERT_FILE", "SSL_CERT_DIR", "HTTPS_PROXY", "NO_PROXY"} {
		if value := os.Getenv(name); value != "" {
			r.env = append(r.env, name+"="+value)
		}
	}
	return r, nil
}

// location returns the location of one of the restic repositories.
func (r *Repository) location(name string) string { return r.root + "/" + name }

// command is one run of restic.
type command struct {
	// repository is the name of the restic repository.
	repository string
	args       []string
	dir        string
	// feed, if not nil, writes the standard input. After an error, restic is killed before it sees
	// the end of its input, so that it cannot commit a truncated backup.
	feed   func(ctx context.Context, w io.Writer) error
	stdout io.Writer
	// uncached makes restic read everything from the repository.
	uncached bool
	// skipped, if not nil, lets a backup succeed without the files that were deleted while it ran.
	skipped *skippedFiles
}

func (r *Repository) run(ctx context.Context, c command) error {
	if r.s3 != nil {
		if err := r.s3.needConfig(ctx, c.repository); err != nil {
			return err
		}
	}
	options := []string{"--no-cache"}
	if r.cacheDir != "" && !c.uncached {
		dir, release := r.useCache()
		defer release()
		options = []string{"--cache-dir", dir, "--cleanup-cache"}
	}
	var stderr tail
	cmd := exec.CommandContext(ctx, "restic", append(options, c.args...)...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = c.dir, append(slices.Clone(r.env), "RESTIC_REPOSITORY="+r.location(c.repository)), c.stdout, &stderr
	if c.skipped != nil {
		cmd.Stderr = io.MultiWriter(&stderr, c.skipped)
	}
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, exitWait
	// The kernel sends the death signal when the creating thread exits.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = hostos.DieWithParent()
	feedErr, err := runWithInput(ctx, cmd, c.feed)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case feedErr != nil:
		return feedErr
	case errors.Is(err, exec.ErrNotFound):
		return problem.New(problem.Unsupported, "", "restic is not installed on this node").WithRemedy("install restic 0.14 or later; %s", distro.Remedy(distro.Restic))
	case cmd.ProcessState.ExitCode() == exitIncomplete && c.skipped.onlyVanished():
	case err != nil:
		return explain(r.location(c.repository), c.args[0], stderr.String(), err)
	}
	return nil
}

// runWithInput runs cmd. feedErr is an error of feed that cmd has not caused.
func runWithInput(ctx context.Context, cmd *exec.Cmd, feed func(context.Context, io.Writer) error) (feedErr, err error) {
	if feed == nil {
		return nil, cmd.Run()
	}
	pipe, err := cmd.StdinPipe()
	if err == nil {
		streamio.GrowPipe(cmd.Stdin, streamio.MaxPipe)
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	w := &trackedWriter{Writer: pipe}
	if feedErr = feed(ctx, w); w.err != nil {
		return nil, cmp.Or(cmd.Wait(), w.err)
	} else if feedErr != nil {
		_ = cmd.Process.Kill()
		return feedErr, cmd.Wait()
	}
	return nil, errors.Join(pipe.Close(), cmd.Wait())
}

// trackedWriter counts the bytes written, and keeps the first error.
type trackedWriter struct {
	io.Writer
	bytes uint64
	err   error
}

func (w *trackedWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	w.bytes, w.err = w.bytes+uint64(n), cmp.Or(w.err, err)
	return n, err
}

// bulkOutput is the standard output of a command that prints a whole backup.
type bulkOutput struct{ io.Writer }

// ReadFrom is called by package exec with the command's pipe, which would otherwise pass 32 KiB at a time.
func (w bulkOutput) ReadFrom(pipe io.Reader) (int64, error) {
	streamio.GrowPipe(pipe, streamio.MaxPipe)
	return io.CopyBuffer(w.Writer, struct{ io.Reader }{pipe}, make([]byte, maxExtent))
}

// tail keeps the end of an output.
type tail struct{ text []byte }

func (t *tail) Write(p []byte) (int, error) {
	const limit = 8192
	t.text = append(t.text, p...)
	t.text = t.text[max(0, len(t.text)-limit):]
	return len(p), nil
}

func (t *tail) String() string { return string(bytes.ToValidUTF8(t.text, nil)) }

// explain classifies a failure. Before 0.17, restic has no exit codes for these cases.
func explain(location, operation, stderr string, err error) error {
	code := -1
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		code = exit.ExitCode()
	}
	text := strings.Join(strings.Fields(stackFrame.ReplaceAllString(stderr, "")), " ")
	end := cmp.Or(text[max(0, len(text)-500):], err.Error())
	switch {
	case code == 11 || strings.Contains(text, "repository is already locked"):
		return errLocked
	case strings.Contains(text, "unable to create lock"):
		return problem.New(problem.Unavailable, "target", "%w %s: %s", errUnwritable, location, end).WithRemedy("check that the target has free space and is writable")
	case operation == "restore" && strings.Contains(text, "no space left on device"):
		return errNoSpace
	case code == 12 || strings.Contains(text, "wrong password"):
		return problem.New(problem.Denied, "credentials", "the password does not open the backup repository %s", location).
			WithRemedy("set the item \"password\" to the one that the repository was created with")
	case code == 10 || strings.Contains(text, "unable to open config file") && (strings.Contains(text, "no such file") || strings.Contains(text, "does not exist")):
		return errNoRepository(location)
	}
	return problem.New(problem.Unavailable, "target", "restic %s: %w", operation, failure{end, text, code})
}

func errNoRepository(location string) error {
	return problem.New(problem.NotFound, "target", "there are no backups at %s", location)
}

// failure is an error of restic that has no known cause.
type failure struct {
	// text is the end of stderr.
	text, stderr string
	// code is the exit code, or -1 after a signal.
	code int
}

func (f failure) Error() string { return f.text }

// runReading runs a command that only reads. It takes a lock against deletions, unless the target is
// not writable.
func (r *Repository) runReading(ctx context.Context, c command) error {
	err := r.runLocked(ctx, lockWait, c)
	if errors.Is(err, errUnwritable) {
		c.args = append(slices.Clone(c.args), "--no-lock")
		return r.run(ctx, c)
	}
	return err
}

// runLocked runs a command that takes a lock. It removes stale locks, and waits for the others.
// The lock of a crashed restic is stale immediately on its node, and after 30 minutes elsewhere.
func (r *Repository) runLocked(ctx context.Context, wait time.Duration, c command) error {
	backoff := delay.Doubling(time.Second, 30*time.Second)
	for deadline, retried := time.Now().Add(wait), false; ; retried = true {
		err := r.run(ctx, c)
		if !errors.Is(err, errLocked) || retried && time.Now().After(deadline) {
			return err
		}
		if err := r.run(ctx, command{repository: c.repository, args: []string{"unlock"}}); err != nil {
			return err
		}
		if delay.Sleep(ctx, backoff.NextBackOff()) != nil {
			return ctx.Err()
		}
	}
}
