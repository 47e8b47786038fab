package machine

import (
	"fmt"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MountSocket returns the socket of the i-th virtiofsd, which listens before QEMU starts.
func MountSocket(i int) string { return fmt.Sprintf("fs%d.sock", i) }

// mounts emits the virtiofs devices.
func (b *builder) mounts() error {
	for i, tag := range b.in.MountTags {
		switch {
		case b.in.Host.Virtiofsd == "":
			return problem.New(problem.Invalid, "volume_mount", "virtiofsd is not installed on the node").WithRemedy("install the package virtiofsd")
		case tag == "" || len(tag) > berthv1.MaxMountTag || slices.Contains(b.in.MountTags[:i], tag):
			return problem.New(problem.Invalid, "volume_mount.destination", "the virtiofs tag %.80q is not unique, or does not have 1 to %d bytes", tag, berthv1.MaxMountTag).
				WithRemedy("use another path")
		}
		id := fmt.Sprint("fs", i)
		b.flag("chardev", "socket", "id="+id, "path="+MountSocket(i))
		if err := b.integratedDevice(props{{"driver", "vhost-user-fs-pci"}, {"id", id}, {"chardev", id}, {"tag", tag}}); err != nil {
			return err
		}
	}
	b.out.MountTags = b.in.MountTags
	return nil
}
