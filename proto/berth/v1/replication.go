package berthv1

import (
	"strconv"
	"strings"
)

// The values of ReplicationStatus.role.
const (
	RolePrimary    = "primary"
	RoleStandby    = "standby"
	RoleDemoting   = "demoting"
	RolePromoting  = "promoting"
	RoleDiscarding = "discarding"
)

// RoundPrefix starts the ID of a replication's round.
const RoundPrefix = "berth-round-"

// generationKey is the key of ReplicatedVolume.generation in the handle of a volume in an rbd pool.
const generationKey = "generation"

// IsRound reports whether a snapshot's name in its pool is the ID of a round. The IDs of other snapshots have a dot.
func IsRound(name string) bool {
	return strings.HasPrefix(name, RoundPrefix) && !strings.Contains(name, ".") && ValidVolumeName(name)
}

// ImageGeneration returns the generation in the handle of a volume in an rbd pool.
func ImageGeneration(handle map[string]string) uint32 {
	n, _ := strconv.ParseUint(handle[generationKey], 10, 32) // usually absent
	return uint32(n)
}

// GenerationHandle is the inverse of ImageGeneration.
func GenerationHandle(n uint32) map[string]string {
	if n == 0 {
		return nil
	}
	return map[string]string{generationKey: strconv.FormatUint(uint64(n), 10)}
}
