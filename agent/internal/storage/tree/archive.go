package tree

import (
	"archive/tar"
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os/exec"

	"github.com/berthd/berth/agent/internal/storage"
)

func tarCommand(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "tar", append([]string{"--file=-", "--numeric-owner", "--acls", "--xattrs", "--xattrs-include=user.*"}, args...)...)
}

// Pack writes a tar archive of a Confined mount. It fails if a file changes meanwhile, unless linked is set. tar takes
// it for a change if a file gains or loses a link elsewhere, as the base image of a VM's disk does.
func Pack(ctx context.Context, dir string, w io.Writer, linked bool) error {
	cmd := tarCommand(ctx, "--create", "--sparse", "--sort=name", "-C", dir, ".")
	cmd.Stdout = w
	const filesChanged = 1 // every other failure has the status 2
	if err := storage.Wait(ctx, cmd); !linked || storage.ExitCode(err) != filesChanged {
		return err
	}
	return nil
}

// Unpack extracts the result of Pack into an empty Confined mount, and syncs it. It reads archive to its end.
func Unpack(ctx context.Context, dir string, archive io.Reader) error {
	// The sender may take long to open its volume. A process that waited for it would stop the clock of a test in virtual time.
	r := bufio.NewReader(archive)
	if _, err := r.Peek(1); err != nil {
		return fmt.Errorf("cannot read the archive: %w", err)
	}
	cmd := tarCommand(ctx, "--extract", "--same-owner", "--same-permissions", "-C", dir)
	cmd.Stdin = r
	if err := storage.Wait(ctx, cmd); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, r); err != nil {
		return err
	}
	_, err := storage.Run(ctx, "sync", "-f", dir)
	return err
}

// Digest returns a hash of the names, owners, modes and contents in the result of Pack. It reads r to its end.
func Digest(r io.Reader) ([]byte, error) {
	sum, archive := sha256.New(), tar.NewReader(r)
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, r)
			return sum.Sum(nil), err
		} else if err != nil {
			return nil, err
		}
		fmt.Fprintf(sum, "%q %c %q %d:%d %o %d\n", h.Name, h.Typeflag, h.Linkname, h.Uid, h.Gid, h.Mode, h.Size)
		if _, err := io.Copy(sum, archive); err != nil {
			return nil, err
		}
	}
}
