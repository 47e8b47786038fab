package image

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
)

// Range is a part of a volume that no QEMU has open. Its offset and size are multiples of 512.
type Range struct {
	Blockdev     string
	Secrets      map[string]string
	Offset, Size int64
}

// ReadTo copies the range to a file.
func (r Range) ReadTo(ctx context.Context, path string) error { return r.convert(ctx, r.name(), path) }

// WriteFrom copies a file to the start of the range, and flushes it.
func (r Range) WriteFrom(ctx context.Context, path string) error {
	return r.convert(ctx, "-n", "-S", "0", path, r.name())
}

func (r Range) name() string {
	return fmt.Sprintf(`json:{"driver":"raw","offset":%d,"size":%d,"file":%s}`, r.Offset, r.Size, r.Blockdev)
}

func (r Range) convert(ctx context.Context, operands ...string) error {
	args := []string{"convert", "-q", "-t", "writeback", "-f", "raw", "-O", "raw"}
	for id, file := range r.Secrets {
		object, err := json.Marshal(map[string]string{"qom-type": "secret", "id": id, "file": file})
		if err != nil {
			return err
		}
		args = append(args, "--object", string(object))
	}
	out, err := runChild(exec.CommandContext(ctx, "qemu-img", append(args, operands...)...))
	if ctx.Err() != nil {
		return context.Cause(ctx)
	} else if err != nil {
		return fmt.Errorf("%s: %w", firstLine(out), err)
	}
	return nil
}
