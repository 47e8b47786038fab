package apply

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// completer is a handler whose objects may have state that their specs leave open.
type completer interface {
	// completed returns the spec with that state, or nil.
	completed(ctx context.Context, o *Object) (proto.Message, error)
}

func (k *Kind) completed(ctx context.Context, o *Object) (proto.Message, error) {
	if h, ok := k.handler.(completer); ok {
		return h.completed(ctx, o)
	}
	return nil, nil
}

// completed returns a VM's spec with its power state, its addresses and the sizes of all its disks.
func (h resources) completed(ctx context.Context, o *Object) (proto.Message, error) {
	spec, ok := o.Spec.(*berthv1.VM)
	if !ok {
		return nil, nil
	}
	info, err := h.VMs.GetVM(ctx, &berthv1.GetVMRequest{Namespace: o.Namespace, Name: o.Name})
	if err != nil {
		return nil, err
	}
	if spec = proto.CloneOf(spec); info.GetState() == berthv1.VMStopped {
		spec.Power = cmp.Or(spec.GetPower(), berthv1.VMStopped)
	}
	if spec.GetPublicIp() {
		spec.PublicAddress = cmp.Or(spec.GetPublicAddress(), info.GetPublicAddress())
	}
	resolved := vmkind.VMResolved(stored[*berthv1.Resource](o))
	for _, n := range info.GetNetworks() {
		if len(spec.GetNetworks()) == 0 && n.GetName() == resolved.GetDefaultNetwork() {
			spec.Networks = []*berthv1.VMNetwork{{Name: n.GetName(), SecurityGroups: resolved.GetDefaultSecurityGroups()}}
		}
		for _, block := range spec.GetNetworks() {
			kept := !slices.ContainsFunc(block.GetAddresses(), func(a string) bool { return !slices.Contains(n.GetAddresses(), a) })
			if block.GetName() == n.GetName() && kept {
				block.Addresses = n.GetAddresses()
			}
		}
	}
	for _, d := range resolved.GetDisks() {
		block := &berthv1.VMDisk{Name: d.GetName(), SizeMib: d.GetVolume().GetSizeMib(), Encrypted: d.GetVolume().GetEncrypted()}
		if declared := spec.Disk(d.GetName()); declared != nil {
			declared.SizeMib = block.GetSizeMib()
		} else if vmkind.CheckVMDisk(block) == nil { // no block can name the state volume
			spec.Disks = append(spec.Disks, block)
		}
	}
	return spec, nil
}
