package reconcile

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ignoreHotplug copies the attach blocks of a VM from after to before, if blocks were only added or
// removed, and describes those changes. Both groups must be private copies. The first attachment
// must stay, because it has the default route and the services.
func ignoreHotplug(before, after *berthv1.Group) (changes []string) {
	old, next := before.GetNetwork().GetAttachments(), after.GetNetwork().GetAttachments()
	if len(old) == 0 || len(next) == 0 || !proto.Equal(old[0], next[0]) || len(after.GetTasks()) != 1 || !after.GetTasks()[0].HotplugsNICs() {
		return nil
	}
	for _, a := range next {
		if b := before.Attachment(a.GetNetwork()); b == nil {
			changes = append(changes, fmt.Sprintf("network.attach[%s] added", a.GetNetwork()))
		} else if !proto.Equal(a, b) {
			return nil
		}
	}
	for _, a := range old {
		if after.Attachment(a.GetNetwork()) == nil {
			changes = append(changes, fmt.Sprintf("network.attach[%s] removed", a.GetNetwork()))
		}
	}
	before.Network.Attachments = slices.Clone(next)
	return changes
}

// holdsFixedAddresses reports whether a group fixes addresses of an allocation's instance, and the allocation has all of them.
func holdsFixedAddresses(g *berthv1.Group, a *berthv1.Alloc) (holds bool) {
	for _, attach := range g.GetNetwork().GetAttachments() {
		for _, address := range attach.FixedAddressesOf(a.GetIndex()) {
			if holds = slices.Contains(a.GetAssignment().Attachment(attach.GetNetwork()).IPs(), address); !holds {
				return false
			}
		}
	}
	return holds
}

// withFixedAddresses returns a copy of old with the fixed addresses of next.
func withFixedAddresses(old, next *berthv1.Group) *berthv1.Group {
	c := proto.CloneOf(old)
	for _, attach := range c.GetNetwork().GetAttachments() {
		if fixed := next.Attachment(attach.GetNetwork()); len(fixed.FixedAddresses()) > 0 {
			attach.Address, attach.Addresses = fixed.GetAddress(), fixed.GetAddresses()
		}
	}
	return c
}
