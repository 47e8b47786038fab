package reconcile

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/vm/vmdefault"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A version that states a value which an allocation already has, or that omits it again, restarts nothing. Before two
// versions are compared, the old one is restated in the terms of the new one.

const vmDriver = "qemu"

// holdsFixedAddresses reports whether an allocation has all IP and MAC addresses that a group fixes for its instance.
func holdsFixedAddresses(g *berthv1.Group, a *berthv1.Alloc) bool {
	for _, attach := range g.GetNetwork().GetAttachments() {
		grant := a.GetAssignment().Attachment(attach.GetNetwork())
		if mac := attach.GetMac(); mac != "" && !strings.EqualFold(mac, grant.GetMac()) {
			return false
		}
		for _, address := range attach.FixedAddressesOf(a.GetIndex()) {
			if !slices.Contains(grant.IPs(), address) {
				return false
			}
		}
	}
	return true
}

// withFixedAddresses returns a copy of old with the fixed IP and MAC addresses of next.
func withFixedAddresses(old, next *berthv1.Group) *berthv1.Group {
	c := proto.CloneOf(old)
	for _, attach := range c.GetNetwork().GetAttachments() {
		if fixed := next.Attachment(attach.GetNetwork()); fixed != nil {
			attach.Address, attach.Addresses, attach.Mac = fixed.GetAddress(), fixed.GetAddresses(), fixed.GetMac()
		}
	}
	return c
}

// vmDefaultsKey identifies the inputs that withVMDefaults takes from an allocation. It is "" for a group without VMs.
func (r *reconciler) vmDefaultsKey(g *berthv1.Group, a *berthv1.Alloc) string {
	var key []string
	for _, t := range g.GetTasks() {
		if t.GetDriver() == vmDriver {
			h := a.VMHardware(t.GetName())
			key = append(key, fmt.Sprintf("%s %t %d %s", r.Node(a.GetNodeId()).GetArch(), h != nil, h.GetVersion(), h.GetMachineType()))
			if statesIdentity(t) || statesIdentity(r.Version(a.GetJobVersion()).GroupNamed(g.GetName()).TaskNamed(t.GetName())) {
				key = append(key, h.GetDefaultUuid())
			}
		}
	}
	return strings.Join(key, ",")
}

// statesIdentity reports whether a VM's task, which may be nil, sets a UUID or a MAC address. Their defaults differ
// for each VM.
func statesIdentity(t *berthv1.Task) bool {
	fields := t.GetConfig().GetFields()
	return fields["uuid"] != nil || slices.ContainsFunc(fields["nics"].GetListValue().GetValues(), func(nic *structpb.Value) bool {
		return nic.GetStructValue().GetFields()["mac"] != nil
	})
}

// withVMDefaults returns a copy of an allocation's group whose VMs state or omit their defaults as those of next do.
func (r *reconciler) withVMDefaults(old, next *berthv1.Group, a *berthv1.Alloc) *berthv1.Group {
	c := proto.CloneOf(old)
	for _, t := range c.GetTasks() {
		nextTask := next.TaskNamed(t.GetName())
		config, nextConfig := vmConfig(t), vmConfig(nextTask)
		if config == nil || nextConfig == nil || proto.Equal(config, nextConfig) {
			continue
		}
		vm := vmdefault.Running{
			Arch: r.Node(a.GetNodeId()).GetArch(), Hardware: a.VMHardware(t.GetName()), MemoryMiB: t.GetResources().GetMemoryMib(),
		}
		for _, attach := range c.GetNetwork().GetAttachments() {
			vm.Networks = append(vm.Networks, attach.GetNetwork())
		}
		restated := &structpb.Struct{}
		if vm.Restate(config, nextConfig); proto.Equal(config, nextConfig) {
			t.Config = nextTask.GetConfig()
		} else if convertJSON(config, restated) {
			t.Config = restated
		}
	}
	return c
}

// vmConfig returns the config of a canonical task, or nil unless it is a VM.
func vmConfig(t *berthv1.Task) *berthv1.QemuConfig {
	if config := new(berthv1.QemuConfig); t.GetDriver() == vmDriver && convertJSON(t.GetConfig(), config) {
		return config
	}
	return nil
}

// convertJSON fills to with the JSON form of from, and reports whether that has succeeded.
func convertJSON(from, to proto.Message) bool {
	data, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(from)
	return err == nil && protojson.Unmarshal(data, to) == nil
}
