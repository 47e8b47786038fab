package volumerules

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The VM disks and the sticky disk of a job's instance are one directory (docs/develop/design/storage.md). Package lineage decides
// which allocation gets it.

// InstanceOf returns the instance that a volume, which may be nil, belongs to, or nil.
func InstanceOf(v *berthv1.Volume) *berthv1.InstanceVolume { return v.GetState().GetInstance() }

// OnlyShared reports whether all data of an instance's volume is in its directories on shared storage.
func OnlyShared(v *berthv1.Volume) bool { return InstanceOf(v) != nil && v.GetNodeId() == "" }

// Unpacking reports whether an instance's volume is still being created from a backup.
func Unpacking(v *berthv1.Volume) bool {
	return v.GetStatus() == berthv1.Volume_creating && v.GetSpec().GetRestore() != ""
}

// Doomed reports whether an instance's volume, which may be nil, is being destroyed or will be once it is unused.
func Doomed(v *berthv1.Volume) bool {
	return v.GetStatus() == berthv1.Volume_deleting || InstanceOf(v).GetDiscarded()
}

// namePart converts text to a part of a volume's name, which may have the characters in punctuation. A text that must be
// changed gets a hash, because backups go by the volume's name.
func namePart(text, punctuation string, limit int) string {
	valid := strings.Map(func(r rune) rune {
		if r < utf8.RuneSelf && (unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune(punctuation, r)) {
			return r
		}
		return '-'
	}, text)
	if valid = strings.TrimLeft(valid, "._-"); valid == text && len(text) <= limit {
		return cmp.Or(text, "unknown")
	}
	sum := sha256.Sum256([]byte(text))
	hash := fmt.Sprintf("-%x", sum[:3])
	return strings.TrimPrefix(valid[:min(len(valid), limit-len(hash))]+hash, "-")
}

// JobPrefix returns the start of the names of a job's instance volumes. Other volumes can have it too.
func JobPrefix(job string) string { return namePart(job, "._", 28) + "." }

// InstanceName returns the preferred name of an instance's volume, which is also the start of its other names.
func InstanceName(job, group string, index uint32) string {
	return fmt.Sprintf("%s%s.%d", JobPrefix(job), namePart(group, "_", 14), index)
}

// NameInstanceVolume names v after its instance. An instance has several volumes while a canary runs, for example.
func NameInstanceVolume(s State, v *berthv1.Volume) {
	i, id := InstanceOf(v), v.GetState().GetId()
	v.Name = InstanceName(i.GetJob(), i.GetGroup(), i.GetIndex())
	if Deleted(v) {
		v.Name = BinName(v)
		return
	}
	for other := range s.VolumesNamed(v.GetNamespace(), v.GetName()) {
		if other.GetState().GetId() != id {
			v.Name += "." + id[max(len(id)-8, 0):]
			return
		}
	}
}

// Recycle moves the record of an instance's volume to the recycle bin. The zero time never expires.
func Recycle(v *berthv1.Volume, now, expiry time.Time) {
	if !Deleted(v) {
		v.Name, v.StatusReason, v.State.DeleteTime = BinName(v), "", timestamppb.New(now)
	}
	if v.State.ExpireTime = nil; !expiry.IsZero() {
		v.State.ExpireTime = timestamppb.New(expiry)
	}
	switch creating := v.GetStatus() == berthv1.Volume_creating; {
	case InstanceOf(v).GetDiscarded(), creating && len(InstanceOf(v).GetShared()) == 0:
		v.Status = berthv1.Volume_deleting
	case creating:
		KeepOnlyShared(v)
	}
}

// KeepOnlyShared removes the directory on a node from the record of a volume that has others on shared storage.
// Those of a volume that is being unpacked may be missing, so that volume is discarded.
func KeepOnlyShared(v *berthv1.Volume) {
	v.State.Instance.Discarded = v.State.Instance.GetDiscarded() || Unpacking(v)
	pool := InstanceOf(v).GetShared()[0].GetStorage()
	v.NodeId, v.NodeName, v.Status, v.Spec.Pool, v.State.Pool, v.State.ChargedMib = "", "", berthv1.Volume_ready, pool, pool, 0
}

// MigratesInstance reports whether a volume of an allocation's instance has yet to record the result of its live migration.
func MigratesInstance(volumes iter.Seq[*berthv1.Volume], allocID string) bool {
	for v := range volumes {
		if i := InstanceOf(v); i.GetIncomingAllocId() != "" && (i.GetIncomingAllocId() == allocID || i.GetAllocId() == allocID) {
			return true
		}
	}
	return false
}

// Revive takes the record of an instance's volume out of the recycle bin, if it is there.
func Revive(s State, v *berthv1.Volume) {
	if Deleted(v) {
		v.State.DeleteTime, v.State.ExpireTime, v.State.Instance.Reason = nil, nil, ""
		NameInstanceVolume(s, v)
	}
}

// Retention returns how long the recycle bin keeps an instance's volume.
func Retention(v *berthv1.Volume) time.Duration {
	if d := InstanceOf(v).GetRetention(); d != nil {
		return d.AsDuration()
	}
	return berthv1.DefaultDiskRetention
}

// Retire returns the record of an instance's volume after the deletion of its namespace. Only operators can use it.
func Retire(v *berthv1.Volume, now time.Time) *berthv1.Volume {
	v = proto.CloneOf(v)
	if i := InstanceOf(v); !Deleted(v) || i.GetDisk().GetRestoring() {
		Recycle(v, now, now.Add(Retention(v)))
	}
	v.State.Instance.Reason, v.State.Instance.Released = "namespace "+v.GetNamespace()+" was deleted", true
	v.Namespace = tenancy.Retired(v.GetNamespace())
	return v
}

// AsRetained describes an instance's volume as an item of the recycle bin.
func AsRetained(v *berthv1.Volume) *berthv1.RetainedDisk {
	x, i := v.GetState(), InstanceOf(v)
	d := &berthv1.RetainedDisk{
		Id: x.GetId(), Namespace: v.GetNamespace(), Job: i.GetJob(), Group: i.GetGroup(), Index: i.GetIndex(), AllocId: i.GetAllocId(),
		Task: i.GetDisk().GetTask(), Disk: i.GetDisk().GetName(), Reason: i.GetReason(), Bytes: x.GetChargedMib() << 20,
		CreateTime: i.GetAllocCreateTime(), ExpireTime: x.GetExpireTime(), Orphaned: i.GetOrphaned(), CopiedTo: i.GetCopiedTo(),
		NodeId: v.GetNodeId(), NodeName: v.GetNodeName(), Pool: x.GetPool(),
	}
	if OnlyShared(v) {
		for _, mib := range sharedUsage(v) {
			d.Bytes += mib << 20
		}
	}
	if v.GetNamespace() == tenancy.Retired("") {
		d.Namespace = ""
	}
	return d
}

// Owner returns the allocation that owns an instance's volume, or nil.
func Owner(s State, v *berthv1.Volume) *berthv1.Alloc {
	if i := InstanceOf(v); i != nil && !i.GetReleased() {
		return s.Alloc(i.GetAllocId())
	}
	return nil
}

// InUse reports whether an allocation may have an instance's volume open.
func InUse(s State, v *berthv1.Volume) bool {
	owner := Owner(s, v)
	return len(v.GetState().GetWriters()) > 0 || InstanceOf(v).GetIncomingAllocId() != "" ||
		owner != nil && !owner.Collectable(s.Node(owner.GetNodeId()) != nil)
}

// ErrInstanceVolume refuses a change of a volume that its job determines.
func ErrInstanceVolume(v *berthv1.Volume) *problem.Error {
	return problem.New(problem.Conflict, "name", "volume %q holds the disks of %s", Name(v), AsRetained(v).Instance()).
		WithRemedy("change, stop or purge the job; %s shows its unused disks", problem.Command("berth recycle list"))
}

// checkInstanceChange replaces the checks of quotas and capacity. The job's admission has made those, and data
// that exists must be recorded and moved even if it exceeds a limit. Only a new snapshot needs room.
func checkInstanceChange(s State, stored, next *berthv1.Volume) error {
	if s.FeatureLevel() < DirectoryLevel {
		return problem.New(problem.Unsupported, "", "the disks of jobs need feature level %d", DirectoryLevel).WithRemedy("upgrade all servers")
	}
	for _, w := range next.GetState().GetWriters() {
		a := s.Alloc(w.GetAllocId())
		blocked := slices.ContainsFunc(next.GetState().GetWriters(), func(other *berthv1.VolumeWriter) bool {
			return other != w && !(a.GetIncoming() && a.GetPreviousAlloc() == other.GetAllocId())
		})
		if WriterOf(stored, w.GetAllocId()) == nil && (a == nil || a.Ended() || blocked) {
			return problem.New(problem.Conflict, "alloc_id", "allocation %s may not open volume %s now", w.GetAllocId(), next.GetName())
		}
	}
	return checkOwnSnapshot(s, stored, next)
}
