package volumerules

import (
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ContentWarning returns why a volume's initial content may differ from its source, or "". Agents below
// feature level 4 left noise in place of zeros when they copied into an encrypted volume through QEMU.
func ContentWarning(s State, v *berthv1.Volume) string {
	const effect = " may read as random bytes in this encrypted volume; see \"Encrypted volumes\" in the upgrade guide"
	switch spec := v.GetSpec(); {
	case !spec.GetEncrypted() || v.GetState().GetExact() || v.GetStatus() == berthv1.Volume_creating:
	case spec.GetImage() != "":
		return "the zeros of image " + spec.GetImage() + effect
	case spec.GetClone() != "" && !sharesSoundBlocks(s, v):
		return "the zeros of its source " + spec.GetClone() + effect
	}
	return ""
}

// sharesSoundBlocks reports whether a clone is known to be a copy of the stored bytes of a volume without
// a warning. Only pools of files never copy the decrypted content.
func sharesSoundBlocks(s State, clone *berthv1.Volume) bool {
	name, _, _ := strings.Cut(clone.GetSpec().GetClone(), "@")
	source, pool := Find(s, clone.GetNamespace(), name), PoolNamed(s, clone.GetState().GetPool())
	files := pool.Spec == nil || pool.Local() || pool.Spec.GetFilesystem() != nil
	sameVolume := source != nil && source.GetCreateRevision() < clone.GetCreateRevision() && source.GetState().GetFormerName() == ""
	return files && sameVolume && source.GetState().GetPool() == pool.Name && ContentWarning(s, source) == ""
}

// Fault returns why a volume's data is unusable, according to its pool or a node that has it open, or "".
func Fault(v *berthv1.Volume) string {
	if v.GetState().GetMissing() && InstanceOf(v) != nil {
		return "its data is missing from pool " + v.GetState().GetPool() + "; put the directory back at its path, restore the instance from " +
			"berth recycle list or from a backup, or give up the data with berth alloc start-empty ALLOC"
	}
	if v.GetState().GetMissing() {
		return "its data is missing from pool " + v.GetState().GetPool() + "; if berth volume pools lists its ID, an operator can adopt the data " +
			"under the same name; otherwise delete the record with berth volume delete -purge, or the VM that owns it, and restore a backup"
	}
	for _, w := range v.GetState().GetWriters() {
		if w.GetFault() != "" && w.GetFenceTime() == nil {
			return w.GetFault()
		}
	}
	return ""
}
