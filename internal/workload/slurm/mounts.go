package slurm

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/unixuser"
)

// Mount is a directory of the nodes that a job's container sees under another name.
type Mount struct {
	Source, Target string
	ReadOnly       bool
}

// ParseMount parses SOURCE[:TARGET][:ro|rw]. A relative source starts at dir.
func ParseMount(text, dir string) (Mount, error) {
	parts := strings.Split(text, ":")
	var m Mount
	if last := parts[len(parts)-1]; len(parts) > 1 && (last == "ro" || last == "rw") {
		m.ReadOnly, parts = last == "ro", parts[:len(parts)-1]
	}
	if m.Source = path.Clean(parts[0]); !path.IsAbs(m.Source) {
		m.Source = path.Join(dir, m.Source)
	}
	if m.Target = m.Source; len(parts) > 1 {
		m.Target = path.Clean(parts[1])
	}
	if len(parts) > 2 || parts[0] == "" || !path.IsAbs(m.Source) || !path.IsAbs(m.Target) || strings.ContainsRune(m.Source, ':') {
		return Mount{}, errors.New("use SOURCE:TARGET or SOURCE:TARGET:ro, with an absolute target")
	}
	return m, nil
}

// String returns the text that ParseMount reads.
func (m Mount) String() string {
	if m.ReadOnly {
		return m.Source + ":" + m.Target + ":ro"
	}
	return m.Source + ":" + m.Target
}

// CheckMounts returns the mounts of a container that has the shared directories, without those that change nothing.
//
// The container runtime creates mount points as root, so none may be in a directory that users can change.
func CheckMounts(texts, shared []string) (mounts []Mount, _ error) {
	taken := slices.Clone(shared)
	for _, text := range texts {
		m, err := ParseMount(text, "")
		overlaps := func(dir string) bool {
			return unixuser.Within([]string{dir}, m.Target) || unixuser.Within([]string{m.Target}, dir)
		}
		switch {
		case err != nil:
			return nil, err
		case !unixuser.Within(shared, m.Source):
			return nil, fmt.Errorf("%.200q is not in a shared directory (%s)", m.Source, strings.Join(shared, ", "))
		case m.Source == m.Target && !m.ReadOnly:
			continue
		case m.Source == m.Target && slices.Contains(shared, m.Source):
		case slices.ContainsFunc(taken, overlaps):
			return nil, fmt.Errorf("the target %.200q overlaps a shared directory or another mount", m.Target)
		case unixuser.CheckDirectories("", []string{m.Target}) != nil:
			return nil, fmt.Errorf("%.200q cannot be the target of a mount", m.Target)
		}
		mounts, taken = append(mounts, m), append(taken, m.Target)
	}
	return mounts, nil
}

// IsImageFile reports whether an image's path names a SquashFS or SIF file, which a job reads from its shared directories.
func IsImageFile(image string) bool {
	return path.IsAbs(image) && slices.Contains([]string{".sqsh", ".squashfs", ".sif"}, path.Ext(image))
}
