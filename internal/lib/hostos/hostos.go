// Package hostos holds the system calls of the client that differ between Linux, macOS and Windows.
package hostos

// Inode holds a file's Unix attributes. On Windows, they are zero.
type Inode struct {
	Device   uint64
	UID, GID uint32
	// Mode holds the permission, setuid, setgid and sticky bits.
	Mode uint32
}
