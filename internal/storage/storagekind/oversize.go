package storagekind

import (
	"path"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// OversizeReason explains, as the predicate of a sentence, why tasks cannot write to a volume.
func OversizeReason(v *berthv1.Volume) string {
	if v.GetState().GetDirectory() {
		return "has grown past the namespace's storage quota, so no task may write to it; " +
			"use berth volume delete-files, delete other data, or ask an operator to raise the quota"
	}
	return "is read-only because it exceeds its size; grow it with berth volume resize, or use berth volume delete-files"
}

// Oversize reports whether a shared volume held more than its current size at its last measurement, or a directory
// has grown past its namespace's quota.
func Oversize(v *berthv1.Volume) bool {
	return v.GetState().GetOversizeMib() > v.GetSpec().GetSizeMib()
}

// The limits of one deletion of files.
const maxPaths, maxPathBytes = 1000, 64 << 10

// CleanVolumePaths returns paths relative to a volume's root. It refuses the root, and any path with "..".
func CleanVolumePaths(paths []string) (cleaned []string, _ error) {
	if len(paths) == 0 || len(paths) > maxPaths || len(strings.Join(paths, "")) > maxPathBytes {
		return nil, problem.New(problem.Invalid, "paths", "name 1 to %d paths, of at most %d KiB in total", maxPaths, maxPathBytes>>10)
	}
	for _, p := range paths {
		relative := strings.TrimPrefix(path.Clean("/"+p), "/")
		if relative == "" || strings.Contains("/"+p+"/", "/../") || strings.Contains(p, "\x00") {
			return nil, problem.New(problem.Invalid, "paths", "invalid path %.200q", p).WithRemedy(`name a file or a directory below the volume's root, without ".."`)
		}
		cleaned = append(cleaned, relative)
	}
	return cleaned, nil
}
