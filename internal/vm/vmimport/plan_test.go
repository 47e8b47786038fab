package vmimport

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/vm/vmdef"
)

func TestPlan(t *testing.T) {
	cluster := &Cluster{Default: "default", Networks: map[string][]tenantnet.Subnet{"default": {{Prefix: netip.MustParsePrefix("10.0.0.0/24"), Router: netip.MustParseAddr("10.0.0.1")}}, "backup": nil}}
	second := func(vm *vmdef.VM) {
		vm.NICs = append(vm.NICs, &vmdef.NIC{Label: "b", MAC: "00:50:56:00:00:02", Model: "pcnet", Network: "Backup"})
	}
	const mapped = "networks|vm network|default\n"
	for name, c := range map[string]struct {
		change   func(*vmdef.VM)
		settings Settings
		mapping  string
		want     []string
	}{
		"defaults": {want: []string{"erp-buro-2 ", "root sata  0;", "disk2 scsi  1;", "default 00:50:56:00:00:01 e1000e [10.0.0.5];", "loses the address 192.0.2.1", "NIC names", "joins the default network", "problems []"}},
		"Windows": {
			change: func(vm *vmdef.VM) { vm.Windows, vm.TPM, vm.I440FX, vm.Firmware = true, true, true, vmdef.UEFI },
			want:   []string{" pc ", "BitLocker", "UEFI variables", "new adapter"},
		},
		"gateway":              {change: func(vm *vmdef.VM) { vm.NICs[0].Gateways = []string{"10.0.0.254"} }, want: []string{"gateway is 10.0.0.254, but the router of network default is 10.0.0.1"}},
		"shutdown":             {settings: Settings{Shutdown: true}, want: []string{"after the shutdown, add -address 00:50:56:00:00:01=10.0.0.5.", "problems []"}},
		"virt-v2v":             {settings: Settings{VirtV2V: true}, want: []string{"root virtio", " virtio [10"}},
		"virt-v2v for Windows": {change: func(vm *vmdef.VM) { vm.Windows = true }, settings: Settings{VirtV2V: true}, want: []string{"root sata", "e1000e"}},
		"rehearsal":            {settings: Settings{Rehearse: true}, want: []string{"erp-buro-2-rehearsal ", "nat 00:50:56:00:00:01;"}},
		"invalid name":         {settings: Settings{Name: "ERP"}, want: []string{"invalid vm name"}},
		"unmapped":             {change: second, want: []string{`"VM Network", which is not mapped`}},
		"mapped": {
			change: second, settings: Settings{Pool: "slow"}, mapping: mapped + "datastores|DS1|fast\naddresses|00-50-56-00-00-02|10.1.0.2, fd00::2",
			want: []string{"root sata fast", "disk2 scsi slow", "backup 00:50:56:00:00:02 e1000 [10.1.0.2 fd00::2];", "problems []"},
		},
		"same network": {change: second, mapping: "networks|VM Network|backup", want: []string{"two NICs"}},
		"mixed":        {change: second, mapping: "networks|VM Network|@nat", want: []string{"both NAT and tenant networks"}},
		"disconnected": {change: func(vm *vmdef.VM) { vm.NICs[0].Disconnected = true }, mapping: mapped, want: []string{"nat ;", "link is down", "problems []"}},
		"many disks": {
			change: func(vm *vmdef.VM) {
				for range 15 {
					vm.Disks = append(vm.Disks, vm.Disks[0])
				}
			},
			want: []string{"problems [disks"},
		},
	} {
		vm := &vmdef.VM{
			Name: "ERP Büro (2)", CPUs: 2, MemoryMiB: 512, Firmware: vmdef.BIOS,
			Disks: []*vmdef.Disk{{Label: "x", Controller: "pvscsi", Datastore: "ds1", Bytes: 1 << 20}, {Label: "y", Controller: "virtio-scsi", Bytes: 1 << 20, Boot: 1}},
			NICs:  []*vmdef.NIC{{Label: "a", MAC: "00:50:56:00:00:01", Model: "vmxnet3", Network: "VM Network", Addresses: []string{"192.0.2.1", "10.0.0.5"}}},
		}
		if c.change != nil {
			c.change(vm)
		}
		for line := range strings.Lines(c.mapping) {
			entry := strings.Split(line, "|")
			must(t, c.settings.Set(entry[0], entry[1], entry[2]))
		}
		p := NewPlan(&Source{VM: vm, Running: c.settings.Shutdown}, &c.settings, cluster)
		spec := p.Request.GetSpec()
		got := fmt.Sprintf("%s %s %q problems %v ", p.Request.GetName(), spec.GetMachine(), p.Differences, p.Problems)
		for _, d := range spec.GetDisks() {
			got += fmt.Sprintf("%s %s %s %d;", d.GetName(), d.GetBus(), d.GetPool(), d.GetBootOrder())
		}
		for _, n := range spec.GetNetworks() {
			got += fmt.Sprintf("%s %s %s %v;", n.GetName(), n.GetMac(), n.GetModel(), n.GetAddresses())
		}
		for _, n := range spec.GetNats() {
			got += fmt.Sprintf("nat %s;", n.GetMac())
		}
		for _, want := range c.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s: got %s\nwant %q", name, got, want)
			}
		}
	}
}
