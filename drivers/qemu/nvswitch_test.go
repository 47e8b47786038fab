package qemu

import (
	"slices"
	"testing"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestSwitchesArePassedThroughWithAllGPUs(t *testing.T) {
	task := &drivers.Task{Grant: &berthv1.TaskGrant{}}
	for _, c := range []struct {
		add  string
		want []string
	}{
		{"fade:11:00.0", []string{"fade:11:00.0"}},
		{"fade:12:00.0", []string{"fade:11:00.0", "fade:12:00.0", "fade:05:00.0", "fade:06:00.0"}},
	} {
		task.Grant.Devices = append(task.Grant.Devices, &berthv1.DeviceGrant{Kind: "gpu", Id: c.add})
		task.Devices = append(task.Devices, &berthv1.Device{
			Kind: "gpu", Id: c.add, PciAddress: c.add, Attributes: map[string]string{"nvswitch.gpus": "2", "nvswitch.addresses": "fade:05:00.0,fade:06:00.0"},
		})
		devices, err := devicesOf(task)
		var got []string
		for _, d := range devices {
			got = append(got, d.Address)
		}
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("got %v, %v; want %v", got, err, c.want)
		}
	}
}
