// Package image caches VM images on a host and creates disks from them.
//
// A Store is one directory. Downloads are validated before QEMU's tools open them: a qcow2 with a
// backing file, a VMDK that references other files, and truncated or oversized images are
// rejected. A valid image is stored once, read-only, under its digest, and is called a base. All
// writes are atomic.
//
// Disks, CD-ROMs and kernels reference their base through a hard link, so a base is in use if and
// only if it has more than one link. Tidy therefore needs no other record, even after an agent
// restart.
//
// The qemu driver calls this package in Prepare and Remove.
package image

import (
	"context"
	"io"
	"log/slog"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/image/diskimage"
)

// Config configures a Store. Zero values select the defaults.
type Config struct {
	// Dir is the store's own directory, on the file system of the tasks' directories.
	Dir string
	// MaxBytes limits the disk usage of unused bases. The default is 32 GiB.
	MaxBytes int64
	// MaxImageBytes limits the download size (default 256 GiB), and MaxVirtualBytes the virtual
	// size (default 16 TiB).
	MaxImageBytes, MaxVirtualBytes int64
	// HostDirs are the directories in which images may be referenced by absolute path.
	HostDirs []string
	// PackageDir is like one of those for the files of Berth's own package, which need no signature. It may be empty.
	PackageDir string
	// Egress restricts the addresses that images are downloaded from.
	Egress *egress.Policy
	// Keys are minisign public keys ("RW..."). If there are any, every image from outside the
	// cluster's store must be signed by one of them.
	Keys []string
	// Cluster resolves image names. It may be nil.
	Cluster Cluster
	Log     *slog.Logger
}

// Cluster is the agent's access to the cluster's image store.
type Cluster interface {
	// Resolve returns the current digest ("sha256:...") of a name such as "debian-12" or
	// "debian-12@sha256:...".
	Resolve(ctx context.Context, name string) (digest string, err error)
	// Fetch writes the image's bytes, starting at offset.
	Fetch(ctx context.Context, digest string, offset int64, to io.Writer) error
}

// Source specifies where an image comes from.
type Source struct {
	// Ref is "https://...", "http://...", "oci://registry/repository:tag", a path
	// (absolute, or in Dir with a "/" in it, such as "./disk.img"), or a name in the
	// cluster's store.
	Ref string
	// Dir is the base of relative paths, which must not escape it.
	Dir string
	// Checksum is the download's "sha256:..." or "sha512:...", or empty.
	Checksum string
	// Signature is the download's minisign signature: a URL, a path or the signature text.
	Signature string
	// Format is "auto", "qcow2", "raw", "vmdk", "vdi", "vhdx", "iso", "ova", or "file" for
	// anything that is not a disk, such as a kernel.
	Format string
	// Peers shares the download with other nodes if its digest is known. It may be nil.
	Peers drivers.BlobFetcher
	// Namespace and NamespaceID are those of the task. Namespace is empty only if the servers have
	// resolved and authorized Ref.
	Namespace, NamespaceID string
	// ByTenant applies the URL policy for tenants.
	ByTenant bool
}

// Base is a read-only image in the store.
type Base struct {
	Path string `json:"-"`
	// Format is the format of Path: "raw" or "qcow2".
	Format string `json:"format"`
	// Source is the format of the download.
	Source string `json:"source"`
	// VirtualSize is the size that a guest sees, in bytes.
	VirtualSize int64 `json:"virtual_size"`
	// Digest is the download's "sha256:...".
	Digest string `json:"digest"`
	// Hints is metadata found in the image.
	Hints diskimage.Hints `json:"hints"`
	// Restricted is set if the image came from the cluster's store, where it may be private.
	Restricted bool `json:"restricted,omitempty"`
}

// DiskSpec specifies a disk to create.
type DiskSpec struct {
	// Path is the disk's file. A linked clone's base is linked at Path + ".base".
	Path string
	// SizeBytes must be at least the base's size; 0 means the base's size.
	SizeBytes int64
	// Format is "qcow2" or "raw".
	Format string
	// Clone is "linked" (a qcow2 overlay) or "full".
	Clone string
	// ClusterBytes is the qcow2 cluster size; 0 means QEMU's default.
	ClusterBytes int64
	// Preallocation is "off", "metadata" (qcow2), "falloc" or "full". A linked clone requires
	// "off".
	Preallocation string
}

// Progress receives human-readable progress messages.
type Progress func(string)
