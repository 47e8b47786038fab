package csidriver

import (
	"testing"
	"testing/fstest"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"pgregory.net/rapid"

	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestSizeMiB(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := &csi.CapacityRange{RequiredBytes: rapid.Int64Min(0).Draw(t, "required"), LimitBytes: rapid.Int64Min(0).Draw(t, "limit")}
		least, most := uint64(r.GetRequiredBytes()), uint64(r.GetLimitBytes())
		size, err := sizeMiB(r)
		if possible := most == 0 || most/mib*mib >= max(least, 1); possible != (err == nil) {
			t.Fatalf("got %d, %v", size, err)
		}
		if err == nil && (size == 0 || size*mib < least || most > 0 && size*mib > most || least > 0 && (size-1)*mib >= least) {
			t.Fatalf("got %d", size)
		}
	})
}

func TestNamesAreValid(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		name := volumeName(rapid.String().Draw(t, "name"))
		if err := vmkind.CheckVMDisk(&berthv1.VMDisk{Name: Serial(name), Volume: name}); err != nil {
			t.Fatal(err)
		}
	})
}

func TestCreateVolumeRefuses(t *testing.T) {
	for name, edit := range map[string]func(*csi.CreateVolumeRequest){
		"unknown parameter": func(q *csi.CreateVolumeRequest) { q.Parameters = map[string]string{"encrypt": "true"} },
		"invalid boolean":   func(q *csi.CreateVolumeRequest) { q.Parameters = map[string]string{"encrypted": "yes"} },
		"data source":       func(q *csi.CreateVolumeRequest) { q.VolumeContentSource = &csi.VolumeContentSource{} },
		"negative size":     func(q *csi.CreateVolumeRequest) { q.CapacityRange = &csi.CapacityRange{RequiredBytes: -1} },
		"filesystem":        func(q *csi.CreateVolumeRequest) { q.VolumeCapabilities[0].GetMount().FsType = "ntfs" },
		"several nodes": func(q *csi.CreateVolumeRequest) {
			q.VolumeCapabilities[0].AccessMode.Mode = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
		},
	} {
		q := &csi.CreateVolumeRequest{Name: "v", VolumeCapabilities: []*csi.VolumeCapability{{
			AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
			AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{}},
		}}}
		edit(q)
		if _, err := new(Controller).CreateVolume(t.Context(), q); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestFindDisk(t *testing.T) {
	serial := Serial("v")
	sys := fstest.MapFS{
		"block/sda/device/vpd_pg80": {Data: []byte("\x00\x80")},
		"block/sdb/device/vpd_pg80": {Data: []byte("\x00\x80\x00\x13" + serial[:19])},
		"block/sdc/device/vpd_pg80": {Data: []byte("\x00\x80\x00\x14" + serial)},
	}
	if got, missing := FindDisk(sys, serial), FindDisk(sys, Serial("w")); got != "/dev/sdc" || missing != "" {
		t.Errorf("got %q and %q", got, missing)
	}
}
