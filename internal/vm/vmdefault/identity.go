package vmdefault

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// UUID returns the default UUID of the VM with an identity.
func UUID(identity string) string {
	h := sha256.Sum256([]byte("berth machine " + identity))
	h[6] = h[6]&0x0f | 0x80 // version 8: custom
	h[8] = h[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", h[:4], h[4:6], h[6:8], h[8:10], h[10:16])
}

// MAC returns the default, locally administered address of the named interface. uuid is the VM's default UUID.
func MAC(uuid, nic string) string {
	h := sha256.Sum256([]byte("berth interface " + uuid + " " + nic))
	return net.HardwareAddr(append([]byte{0x52}, h[:5]...)).String()
}

// restateIdentity treats the generated UUID and MAC addresses as omitted ones. A VM can inherit them from an earlier task
// or from a backup, so only its host knows them.
func (r Running) restateIdentity(c, next *berthv1.QemuConfig) {
	uuid := r.Hardware.GetDefaultUuid()
	if uuid == "" {
		return
	}
	if strings.EqualFold(cmp.Or(c.GetUuid(), uuid), cmp.Or(next.GetUuid(), uuid)) {
		c.Uuid = next.GetUuid()
	}
	nics, nextNICs := r.nics(c), r.nics(next)
	for _, nic := range nics {
		i, mac := slices.IndexFunc(nextNICs, func(n *berthv1.QemuNic) bool { return n.GetName() == nic.GetName() }), MAC(uuid, nic.GetName())
		if i >= 0 && strings.EqualFold(cmp.Or(nic.GetMac(), mac), cmp.Or(nextNICs[i].GetMac(), mac)) {
			nic.Mac, c.Nics = nextNICs[i].GetMac(), nics
		}
	}
	if slices.EqualFunc(nics, nextNICs, func(a, b *berthv1.QemuNic) bool { return proto.Equal(a, b) }) {
		c.Nics = next.GetNics()
	}
}

// nics returns a config's nic blocks, or the NAT interface that a VM gets without them.
func (r Running) nics(c *berthv1.QemuConfig) []*berthv1.QemuNic {
	if len(c.GetNics())+len(r.Networks) == 0 {
		return []*berthv1.QemuNic{{Name: "default"}}
	}
	return c.GetNics()
}
