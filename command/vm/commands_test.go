package vm

import (
	"strings"
	"testing"

	"github.com/berthd/berth/command/internal/cli/clitest"
	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestLeftoversOfAJobsVM(t *testing.T) {
	a, _, _ := clitest.App()
	config := &berthv1.QemuConfig{Image: "clone-old@sha256:1", Disks: []*berthv1.QemuDisk{{Name: "data", Image: "clone-old-data"}, {Name: "other", Image: "clone-older"}}}
	vm := &berthv1.VMInfo{Kind: "job", Job: "old", Disks: []*berthv1.VMDiskInfo{{Name: "root"}, {Name: "recovery", Volume: "old.g.recovery-0", Pool: "local"}}}
	var got []string
	for _, line := range leftovers(a, vm, &berthv1.Task{Driver: "qemu", Config: resource.Encode(config)}) {
		got = append(got, line[strings.LastIndexByte(line, ' ')+1:])
	}
	if want := "old.g.recovery-0 clone-old clone-old-data"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}
