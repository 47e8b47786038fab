package image

import (
	"context"
	"fmt"
	"os"
	"os/exec"
)

// These functions leave the file to a child process. If the agent had a file open on a hung filesystem, every process
// that it starts would hang while closing its inherited descriptor.

// WriteStream copies a pipe to an existing file.
func WriteStream(ctx context.Context, path string, pipe *os.File) error {
	return copyStream(ctx, `exec dd of="$0" bs=1M conv=nocreat status=none <&3`, path, pipe)
}

// ReadStream copies a file to a pipe.
func ReadStream(ctx context.Context, path string, pipe *os.File) error {
	return copyStream(ctx, `exec cat "$0" >&3`, path, pipe)
}

func copyStream(ctx context.Context, script, path string, pipe *os.File) error {
	c := exec.CommandContext(ctx, "/bin/sh", "-c", script, path)
	c.ExtraFiles = []*os.File{pipe}
	if out, err := runChild(c); err != nil {
		return fmt.Errorf("%s: %w", firstLine(out), err)
	}
	return nil
}
