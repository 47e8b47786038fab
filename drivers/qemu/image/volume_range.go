package image

import (
	"context"
	"fmt"
)

// Range is a part of a volume that no QEMU has open. Its offset and size are multiples of 512.
type Range struct {
	Blockdev     string
	Secrets      map[string]string
	Offset, Size int64
}

// ReadTo copies the range to a file.
func (r Range) ReadTo(ctx context.Context, path string) error {
	return convertVolume(ctx, "raw", r.Secrets, r.name(), path)
}

// WriteFrom copies a file to the start of the range, and flushes it.
func (r Range) WriteFrom(ctx context.Context, path string) error {
	return convertVolume(ctx, "raw", r.Secrets, "-n", "-S", "0", path, r.name())
}

func (r Range) name() string {
	return fmt.Sprintf(`json:{"driver":"raw","offset":%d,"size":%d,"file":%s}`, r.Offset, r.Size, r.Blockdev)
}
