package image

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// CreateOverlay creates an empty qcow2 that names no backing file. It is encrypted unless key is empty.
// The key must be random, because it is not stretched.
func CreateOverlay(ctx context.Context, path string, bytes int64, key string) error {
	if key == "" {
		return Create(ctx, path, "qcow2", bytes, "")
	}
	c := exec.CommandContext(ctx, "qemu-img", "create", "-q", "-f", "qcow2", "--object", "secret,id=key,file=/dev/stdin",
		"-o", "encrypt.format=luks,encrypt.key-secret=key,encrypt.iter-time=1", path, fmt.Sprint(bytes))
	c.Stdin = strings.NewReader(key)
	if out, err := runChild(c); err != nil {
		return fmt.Errorf("creating an encrypted overlay: %s: %w", firstLine(out), err)
	}
	return nil
}
