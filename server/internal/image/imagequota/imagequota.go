// Package imagequota decides whether a namespace has capacity for more VM images. It is pure: the FSM
// calls it for each registration, and the image feature also during an upload.
package imagequota

import (
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// State is the part of the cluster's state that the checks read.
type State interface {
	volumerules.State
	ContainerContents(namespace string) iter.Seq2[string, uint64]
}

// Exempt is a maxMiB that also lifts the storage quota. It is for an operator's clone, which no earlier release refused.
const Exempt uint64 = math.MaxUint64

// IsClone reports whether an image has the name of a cloned VM's disk. In a namespace, only a clone can create one.
func IsClone(i *berthv1.Image) bool { return strings.HasPrefix(i.GetName(), "clone-") }

// Free returns the number of bytes that a namespace may add, and the error for exceeding it. maxMiB is
// the caller's max_image_storage, or nil.
func Free(s State, namespace string, maxMiB *uint64) (free uint64, exceeded error) {
	if free = math.MaxUint64; maxMiB != nil && *maxMiB == Exempt {
		return free, nil
	}
	images := s.ImageBytes(namespace)
	if quota := s.Namespace(namespace).EffectiveQuota().GetStorageMib(); quota > 0 {
		used := volumerules.NamespaceMiB(s, namespace)
		free = remaining(quota, (used-bytesize.CeilMiB(images))<<20+images)
		exceeded = problem.New(problem.Exhausted, "image", "the image exceeds the storage quota of namespace %q, which uses %d of %d MiB", namespace, used, quota).
			WithRemedy("delete images, volumes or snapshots, or ask an operator to raise the quota")
	}
	if maxMiB == nil {
		return free, exceeded
	}
	for _, size := range s.ContainerContents(namespace) {
		images += size
	}
	if left := remaining(*maxMiB, images); left < free {
		return left, problem.New(problem.Exhausted, "image", "the image exceeds the limit of %d MiB for the images of namespace %q, which use %d MiB", *maxMiB, namespace, images>>20).
			WithRemedy("delete images, or ask an operator to raise max_image_storage in the namespace's limits")
	}
	return free, exceeded
}

func remaining(limitMiB, usedBytes uint64) uint64 {
	limit := min(limitMiB, math.MaxInt64>>20) << 20
	return limit - min(limit, usedBytes)
}

// Check returns an error unless the namespace of a registration still exists and has capacity for it.
// A file is free only if the same namespace has it, so the result reveals nothing about other namespaces.
func Check(s State, cmd *berthv1.ImageRegistered) error {
	namespace := cmd.GetImage().GetNamespace()
	if namespace == "" {
		return nil
	}
	if ns := s.Namespace(namespace); ns == nil || ns.GetId() != cmd.GetNamespaceId() {
		return problem.New(problem.NotFound, "namespace", "namespace %q was deleted during the upload", namespace)
	}
	files, refs := map[string]bool{}, map[string]bool{}
	for i := range s.ImagesIn(namespace) {
		files[i.GetDigest()], refs[i.Ref()] = true, true
	}
	before, growth := len(refs), uint64(0)
	for _, i := range append(slices.Clone(cmd.GetOthers()), cmd.GetImage()) {
		if !files[i.GetDigest()] {
			growth += i.GetSize()
		}
		files[i.GetDigest()], refs[i.Ref()] = true, true
	}
	if cmd.MaxCount != nil && len(refs) > max(before, int(cmd.GetMaxCount())) {
		return problem.New(problem.Exhausted, "namespace", "namespace %q has reached its limit of %d VM images", namespace, cmd.GetMaxCount()).
			WithRemedy(`delete images, or ask an operator to raise max_count for "image" in the namespace's limits`)
	}
	if free, exceeded := Free(s, namespace, cmd.MaxMib); growth > free {
		return exceeded
	}
	return nil
}

// CheckFree refuses to supersede an image, unless that is nil.
func CheckFree(existing *berthv1.Image) error {
	if existing == nil {
		return nil
	}
	return problem.New(problem.Exists, "name", "image %q already exists", existing.GetName()).WithRemedy("choose another name")
}
