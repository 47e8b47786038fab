package storagekind

import "fmt"

// BaseHandle is the key in VolumeState.handle that is set if a volume is an overlay on an image of its namespace. The
// servers offer the value in the order that creates the volume, and the node returns it if the volume has that base.
const BaseHandle = "base"

// FormatBase returns the value of BaseHandle for an image, and the size with which it counts against the quota.
func FormatBase(digest string, bytes uint64) string { return fmt.Sprintf("%s %d", digest, bytes) }

// ParseBase is the inverse of FormatBase.
func ParseBase(value string) (digest string, bytes uint64, ok bool) {
	if value == "" {
		return "", 0, false
	}
	_, err := fmt.Sscanf(value, "%s %d", &digest, &bytes)
	return digest, bytes, err == nil
}
