package image

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
)

// CreateEncrypted creates an empty encrypted qcow2. The key must be random, because it is not stretched.
func CreateEncrypted(ctx context.Context, path string, bytes int64, key string) error {
	const attempts = 5 // qemu-img fails if its timer is too coarse to measure the CPU
	for i := 1; ; i++ {
		c := exec.CommandContext(ctx, "qemu-img", "create", "-q", "-f", "qcow2", "--object", "secret,id=key,file=/dev/stdin",
			"-o", "encrypt.format=luks,encrypt.key-secret=key,encrypt.iter-time=1", path, fmt.Sprint(bytes))
		c.Stdin = strings.NewReader(key)
		if out, err := runChild(c); err == nil {
			return nil
		} else if i == attempts {
			return fmt.Errorf("creating an encrypted overlay: %s: %w", firstLine(out), err)
		}
	}
}

// FromRaw writes the start of a raw file or block device to a file.
func FromRaw(ctx context.Context, path string, bytes int64, format, to string) error {
	source, err := json.Marshal(map[string]any{"driver": "raw", "size": bytes, "file": map[string]string{"filename": path}})
	if err != nil {
		return err
	}
	return convert(ctx, bytes, format, to, "-U", "json:"+string(source))
}
