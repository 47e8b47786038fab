package storagekind

import (
	"math/bits"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxVolumeMiB = 1 << 30 // 1 PiB
	maxIOLimit   = 1 << 30
)

var (
	// poolName also matches the names of storage in an agent's configuration.
	poolName    = resource.Pattern(`^[A-Za-z0-9_-]{0,64}$`)
	volumeOwner = resource.Pattern(`^(\d{1,9}:\d{1,9})?$`)
	volumeMode  = resource.Pattern(`^0?[0-7]{0,4}$`)
	volumeImage = resource.Pattern(`^([A-Za-z0-9][A-Za-z0-9._:@/-]{0,255})?$`)
)

// CheckVolumeSpec checks what the options of a volume's settings cannot express, except for the
// schedules. The size may be unset.
func CheckVolumeSpec(s *berthv1.VolumeSpec) *problem.Error {
	invalid := func(field, format string, args ...any) *problem.Error {
		return problem.New(problem.Invalid, field, format, args...)
	}
	for _, source := range [][2]string{{"clone", s.GetClone()}, {"restore", s.GetRestore()}} {
		name, item, hasItem := strings.Cut(source[1], "@")
		if source[1] != "" && (!berthv1.ValidVolumeName(name) || hasItem && !berthv1.ValidVolumeName(item) && !backupID.MatchString(item)) {
			return invalid(source[0], "invalid source %.80q", source[1]).WithRemedy(`use the name of a volume, optionally followed by "@" and a snapshot or backup`)
		}
	}
	switch disk := s.GetContent() == "disk" || s.GetImage() != ""; {
	case !poolName.MatchString(s.GetPool()):
		return invalid("pool", "invalid pool name %.80q", s.GetPool())
	case !poolName.MatchString(s.GetBackup().GetTarget()):
		return invalid("backup.target", "invalid backup target %.80q", s.GetBackup().GetTarget())
	case !volumeImage.MatchString(s.GetImage()):
		return invalid("image", "invalid image name %.80q", s.GetImage()).WithRemedy("use the name of a cluster image")
	case s.GetSizeMib() > maxVolumeMiB:
		return invalid("size_mib", "the size exceeds the limit of 1 PiB")
	case max(s.GetIops(), s.GetBandwidthMib()) > maxIOLimit:
		return invalid("iops", "the I/O limits must be at most %d", maxIOLimit)
	case min(len(s.GetClone()), 1)+min(len(s.GetImage()), 1)+min(len(s.GetRestore()), 1) > 1:
		return invalid("clone", "a volume can have only one of clone, image and restore")
	case s.GetImage() != "" && s.GetContent() == "filesystem":
		return invalid("content", "a volume with an image is a disk").WithRemedy("omit the content")
	case !volumeOwner.MatchString(s.GetOwner()):
		return invalid("owner", "invalid owner %.80q", s.GetOwner()).WithRemedy("use numeric IDs, such as 999:999")
	case !volumeMode.MatchString(s.GetMode()):
		return invalid("mode", "invalid mode %.80q", s.GetMode()).WithRemedy(`use octal permissions, such as "0750"`)
	case s.GetOwner()+s.GetMode() != "" && (disk || s.GetClone() != ""):
		return invalid("owner", "only a new filesystem has an owner and a mode")
	}
	return checkSharedVolume(s)
}

// checkSharedVolume refuses the settings that need a block device, which a shared volume does not have.
func checkSharedVolume(s *berthv1.VolumeSpec) *problem.Error {
	for _, setting := range []struct {
		field, what string
		set         bool
	}{
		{"content", "be a disk", s.GetContent() == "disk"},
		{"image", "be a disk", s.GetImage() != ""},
		{"thick", "be thick", s.GetThick()},
		{"encrypted", "be encrypted", s.GetEncrypted()},
		{"iops", "have I/O limits", s.GetIops() > 0},
		{"bandwidth_mib", "have I/O limits", s.GetBandwidthMib() > 0},
		{"follow", "follow a drain, because it has no node", s.GetFollow()},
	} {
		if s.GetShared() && setting.set {
			return problem.New(problem.Invalid, setting.field, "a shared volume cannot %s", setting.what).WithRemedy("remove that setting, or use a volume that is not shared")
		}
	}
	return nil
}

var backupID = resource.Pattern(`^[0-9a-f]{1,64}$`)

// QuotaHandle is the key in VolumeState.handle that is set if the pool enforces the size of a shared volume.
const QuotaHandle = "quota"

// PathHandle is the key in VolumeState.handle that has the path of a directory on its node.
const PathHandle = "path"

// ExemptHandle is a key in VolumeState.handle of an adopted directory, or one in a restored cluster snapshot, until its namespace is first found within its quota.
const ExemptHandle = "exempt"

// The keys in VolumeState.handle of an instance's volume that end in a pool's name. Their values are MiB.
const (
	// SnapshotsHandle has the space that the snapshots in the instance's VM disks keep.
	SnapshotsHandle = "snapshots/"
	// SharedHandle has the usage of the VM disks on a shared storage.
	SharedHandle = "used/"
)

// Charge returns what a measured usage counts as. It rounds up by at most a sixteenth, so that few
// measurements change a volume's record.
func Charge(usedMiB uint64) uint64 {
	step := uint64(1) << max(bits.Len64(usedMiB)-5, 0)
	return (usedMiB + step - 1) / step * step
}

// RecycledDirectoriesField is the field of the refusal to delete a namespace if its only cause is directories in the
// recycle bin, and their nodes are reachable.
const RecycledDirectoriesField = "recycle_bin"
