package vmimport

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/grpc"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/testkit/vmfixture"
	"github.com/berthd/berth/internal/vm/vmdef"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var system, data = vmfixture.Disk(1, 2<<20), vmfixture.Disk(2, 1<<20)

type tree = map[string][]byte

const proxmoxConfig = "memory: 512\nscsi0: local-lvm:vm-1-disk-0,size=2M\nscsi1: nfs:1/vm-1-disk-1.raw,size=1M\n"

func ovfWith(attributes string) []byte {
	return fmt.Appendf(nil, `<Envelope><References><File id="a" href="system.vmdk" %s/><File id="b" href="data.vmdk"/></References>
		<DiskSection><Disk diskId="a" fileRef="a" capacity="2097152"/><Disk diskId="b" fileRef="b" capacity="1048576"/></DiskSection><VirtualSystem id="erp"><VirtualHardwareSection>
		<Item><ResourceType>3</ResourceType></Item><Item><ResourceType>4</ResourceType><VirtualQuantity>512</VirtualQuantity></Item>
		<Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/a</HostResource></Item><Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/b</HostResource></Item>
		</VirtualHardwareSection></VirtualSystem></Envelope>`, attributes)
}

func appliance() tree {
	files := tree{"erp.ovf": ovfWith(""), "system.vmdk": vmfixture.StreamVMDK(system), "data.vmdk": vmfixture.StreamVMDK(data)}
	files["erp.mf"] = fmt.Appendf(nil, "SHA256(erp.ovf)= %x\nSHA2-256(system.vmdk)= %x\r\nSHA256 (data.vmdk) = %X\r\n", sha256.Sum256(files["erp.ovf"]), sha256.Sum256(files["system.vmdk"]), sha256.Sum256(files["data.vmdk"]))
	return files
}

func tarOf(files tree) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		w.WriteHeader(&tar.Header{Name: "./" + name, Size: int64(len(files[name])), Mode: 0o600})
		w.Write(files[name])
	}
	w.Close()
	return b.Bytes()
}

func gzipOf(content []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(content)
	w.Close()
	return b.Bytes()
}

func vmaOf(config string, disks ...[]byte) []byte {
	var b bytes.Buffer
	devices := []vmfixture.Device{{Name: "drive-efidisk0", Data: bytes.NewReader([]byte("variables")), Size: 9}}
	for i, d := range disks {
		devices = append(devices, vmfixture.Device{Name: fmt.Sprint("drive-scsi", i), Data: bytes.NewReader(d), Size: int64(len(d))})
	}
	vmfixture.WriteVMA(&b, config, devices...)
	return b.Bytes()
}

func vmxWith(first, second string) []byte {
	return fmt.Appendf(nil, "memsize=512\nscsi0:0.present=true\nscsi0:0.fileName=\"%s\"\nscsi0:1.present=true\nscsi0:1.fileName=\"%s\"\n", first, second)
}

func flatDescriptor(extent string, content []byte) []byte {
	return fmt.Appendf(nil, "# Disk DescriptorFile\r\nCID=1\r\nparentCID=ffffffff\r\nRW %d VMFS \"%s\"\r\n", len(content)/512, extent)
}

func libvirtWith(first, second string) []byte {
	return fmt.Appendf(nil, `<domain type="kvm"><memory>524288</memory><devices><disk><source file=%q/><target dev="vda"/></disk>
		<disk><source dev=%q/><target dev="vdb"/></disk></devices></domain>`, first, second)
}

func libvirtOnCeph() []byte {
	return bytes.Replace(libvirtWith("system", "pool/data"), []byte("<source dev"), []byte(`<source protocol="rbd" name`), 1)
}

func with(files tree, name string, content []byte) tree {
	if files[name] = content; content == nil {
		delete(files, name)
	}
	return files
}

func TestFileSources(t *testing.T) {
	vma, packed := vmaOf(proxmoxConfig+"scsi2: nfs:1/scratch.raw,backup=0\n", system, data), gzipOf(vmfixture.StreamVMDK(system))
	encoder, _ := zstd.NewWriter(nil)
	for name, files := range map[string]tree{
		"erp.ovf":        appliance(),
		"erp.ova":        {"erp.ova": tarOf(with(appliance(), "._erp.ovf", []byte("macOS")))},
		"compressed.OVA": {"compressed.OVA": gzipOf(tarOf(appliance()))},
		"chunks.ovf": {
			"chunks.ovf": ovfWith(`compression="gzip" chunkSize="999"`), "system.vmdk.000000000": packed[:999], "system.vmdk.000000001": packed[999:], "data.vmdk": vmfixture.StreamVMDK(data),
		},
		"erp.vmx": {
			"erp.vmx": vmxWith("ERP.VMDK", `D:\VMs\slow\erp.vmdk`), "erp.vmdk": append(flatDescriptor("b\xfcro-flat.vmdk", system), `encoding="windows-1252"`...), "büro-flat.vmdk": system,
			"slow/erp.vmdk": flatDescriptor("erp-flat.vmdk", data), "slow/erp-flat.vmdk": data,
		},
		"1.conf":    {"1.conf": []byte(proxmoxConfig), "vm-1-disk-0.raw": system, "images/1/vm-1-disk-1.raw": data},
		"dump":      {"dump": libvirtWith("/srv/vms/system.img", "/dev/vg/data"), "system.img": system, "data": data},
		"rbd.xml":   {"rbd.xml": libvirtOnCeph(), "system": system, "data": data},
		"1.vma":     {"1.vma": vma},
		"1.vma.gz":  {"1.vma.gz": gzipOf(vma)},
		"1.vma.zst": {"1.vma.zst": encoder.EncodeAll(vma, nil)},
		"1.vma.lzo": {"1.vma": vma},
	} {
		t.Run(name, func(t *testing.T) {
			c, dir := &fakeCluster{}, writeFiles(t, files)
			if strings.HasSuffix(name, ".lzo") {
				if err := exec.Command("lzop", filepath.Join(dir, "1.vma")).Run(); err != nil {
					t.Skip("needs lzop:", err)
				}
			}
			c.want(t, c.run(t, Opener{}, filepath.Join(dir, name), Settings{}), system, data)
			if c.want(t, c.run(t, Opener{}, filepath.Join(dir, name), Settings{}), system, data); len(c.uploads) != 2 {
				t.Errorf("a repeated import has uploaded again: %v", c.uploads)
			}
		})
	}
}

func TestBadSources(t *testing.T) {
	vma, ova := vmaOf(proxmoxConfig, system, data), tarOf(appliance())
	flipped := slices.Clone(vma)
	flipped[3000]++
	for _, tc := range []struct {
		name, reason string
		files        tree
	}{
		{"erp.ovf", `"data.vmdk" is missing`, with(appliance(), "data.vmdk", nil)},
		{"erp.ovf", "does not match the manifest", with(appliance(), "data.vmdk", vmfixture.StreamVMDK(vmfixture.Disk(9, 1<<20)))},
		{"erp.ovf", "flat.vmdk does not match the manifest", tree{
			"erp.ovf": ovfWith(""), "system.vmdk": vmfixture.StreamVMDK(system), "data.vmdk": flatDescriptor("flat.vmdk", data), "flat.vmdk": data,
			"erp.mf": fmt.Appendf(nil, "SHA256(flat.vmdk)= %x\n", sha256.Sum256(system)),
		}},
		{"erp.ovf", `"system.vmdk.000000001" is missing`, tree{
			"erp.ovf": ovfWith(`chunkSize="1048576"`), "system.vmdk.000000000": system[:1<<20], "data.vmdk": vmfixture.StreamVMDK(data),
			"erp.mf": fmt.Appendf(nil, "SHA256(system.vmdk.000000001)= %x\n", sha256.Sum256(system[1<<20:])),
		}},
		{"erp.ovf", "but the descriptor specifies 2097152", tree{"erp.ovf": ovfWith(`chunkSize="524288"`), "system.vmdk.000000000": system[:1<<19], "system.vmdk.000000001": system[1<<19 : 1<<20], "data.vmdk": data}},
		{"erp.ovf", "erp.ovf does not match the manifest", with(appliance(), "erp.ovf", ovfWith(" "))},
		{"erp.ovf", "data.vmdk does not match the manifest", with(appliance(), "erp.mf", fmt.Appendf(nil, "%x *data.vmdk\n", sha256.Sum256(nil)))},
		{"erp.ovf", "has no digests", with(appliance(), "erp.mf", []byte("<html>Not found</html>"))},
		{"erp.ovf", "erp.mf is not a regular file", with(with(appliance(), "erp.mf", nil), "erp.mf/file", data)},
		{"erp.ova", "missing from the archive", tree{"erp.ova": gzipOf(tarOf(with(appliance(), "data.vmdk", nil)))}},
		{"erp.ova", "but the descriptor specifies 1048576", tree{"erp.ova": gzipOf(tarOf(with(with(appliance(), "erp.mf", nil), "data.vmdk", system)))}},
		{"erp.vmx", "the VM may be running", tree{"erp.vmx": vmxWith("a.vmdk", "b.vmdk"), "a.vmdk": vmfixture.StreamVMDK(data), "b.vmdk": vmfixture.StreamVMDK(data), "erp.vmx.lck/M1.lck": {}}},
		{"vm.xml", `the rbd image "pool/data" is not in`, tree{"vm.xml": libvirtOnCeph(), "system": system}},
		{"erp.ova", "truncated", tree{"erp.ova": ova[:len(ova)/2]}},
		{"erp.ova", "missing from the archive", tree{"erp.ova": tarOf(with(appliance(), "data.vmdk", flatDescriptor("../secret", data)))}},
		{"vm/erp.vmx", "outside the source's directory", tree{"vm/erp.vmx": vmxWith("a.vmdk", "a.vmdk"), "vm/a.vmdk": flatDescriptor("../secret", data), "secret": data}},
		{"erp.vmx", "already the image of disk scsi0:0", tree{"erp.vmx": vmxWith("a.vmdk", "/vmfs/volumes/slow/a.vmdk"), "a.vmdk": vmfixture.StreamVMDK(data)}},
		{"erp.vmx", "not a VMDK descriptor", tree{"erp.vmx": vmxWith("a-flat.vmdk", "b.vmdk"), "a-flat.vmdk": data}},
		{"1.conf", `"vm-1-disk-0" is not in`, tree{"1.conf": []byte(proxmoxConfig)}},
		{"1.conf", "is truncated: it has 1048576 of 2097152", tree{"1.conf": []byte(proxmoxConfig), "vm-1-disk-0": system[:1<<20], "vm-1-disk-1.raw": data}},
		{"1.vma", "truncated", tree{"1.vma": vma[:len(vma)-1]}},
		{"1.vma", "truncated: it has 0 of", tree{"1.vma": vma[:12800]}},
		{"1.vma", "checksum", tree{"1.vma": flipped}},
		{"disk.qcow2", "not the definition of a VM", tree{"disk.qcow2": data}},
	} {
		c := &fakeCluster{}
		c.wantNothing(t, c.run(t, Opener{}, filepath.Join(writeFiles(t, tc.files), tc.name), Settings{}), tc.reason)
	}
}

func TestNotesAboutFiles(t *testing.T) {
	o, dir := &Opener{}, writeFiles(t, with(appliance(), "system.vmdk", vmfixture.StreamVMDK(data)))
	defer o.Close()
	must(t, os.WriteFile(dir+"/vm.xml", libvirtWith(dir+"/system.vmdk", "/srv/vms/data.vmdk"), 0o600))
	must(t, os.WriteFile(dir+"/erp.ova", gzipOf(tarOf(appliance())), 0o600))
	t.Setenv("TMPDIR", dir+"/missing") // a plan extracts nothing
	for name, want := range map[string]string{
		"erp.ovf": "has 1048576 bytes, but the definition specifies 2097152",
		"erp.ova": "its disks are checked only when they are copied",
		"vm.xml":  "Disk vdb uses " + dir + "/data.vmdk in place of /srv/vms/data.vmdk",
	} {
		sources, err := o.Open(t.Context(), dir+"/"+name)
		must(t, err)
		if notes := sources[0].VM.Notes; len(notes) != 1 || !strings.Contains(notes[0], want) {
			t.Errorf("%s has the notes %q", name, notes)
		}
	}
}

func TestExtractionIsLimited(t *testing.T) {
	for limit, fits := range map[int64]bool{int64(len(data)): true, int64(len(data)) - 1: false} {
		if err := copyAtMost(io.Discard, bytes.NewReader(data), limit); fits != (err == nil) {
			t.Errorf("%d bytes with a limit of %d: %v", len(data), limit, err)
		}
	}
}

func TestHiddenFilesNeedAnAllowedDirectory(t *testing.T) {
	c, dir := &fakeCluster{}, writeFiles(t, tree{"vm.xml": libvirtWith("system", ".private/data"), "system": system, ".private/data": data})
	c.wantNothing(t, c.run(t, Opener{}, dir+"/vm.xml", Settings{}), "hidden directory")
	c.want(t, c.run(t, Opener{Dirs: []string{dir + "/.private"}}, dir+"/vm.xml", Settings{}), system, data)
}

func TestOnlyTheSameContentCountsAsImported(t *testing.T) {
	c, dir := &fakeCluster{}, writeFiles(t, appliance())
	c.want(t, c.run(t, Opener{}, dir+"/erp.ovf", Settings{Name: "erp", Rehearse: true}), system, data)
	if err := c.run(t, Opener{}, dir+"/erp.ovf", Settings{}); !problem.Is(err, problem.Exists) {
		t.Errorf("after a rehearsal: %v", err)
	}
	c = &fakeCluster{}
	c.want(t, c.run(t, Opener{}, dir+"/erp.ovf", Settings{}), system, data)
	c.want(t, c.run(t, Opener{}, dir+"/erp.ovf", Settings{Stopped: true}), system, data)
	must(t, os.Chtimes(dir+"/data.vmdk", time.Time{}, time.Now().Add(time.Hour)))
	if err := c.run(t, Opener{}, dir+"/erp.ovf", Settings{}); !problem.Is(err, problem.Exists) {
		t.Errorf("after another export: %v", err)
	}
}

// busyCluster has a VM that another command imports again whenever it is deleted.
type busyCluster struct{ *fakeCluster }

func (busyCluster) ImportVM(context.Context, *berthv1.ImportVMRequest, ...grpc.CallOption) (*berthv1.ImportVMResponse, error) {
	return &berthv1.ImportVMResponse{Id: "other", PendingDisks: []string{"disk2"}, Resumed: true}, nil
}

func TestConcurrentImportOfAVolatileSource(t *testing.T) {
	c := busyCluster{&fakeCluster{}}
	s := &Source{VM: &vmdef.VM{Disks: []*vmdef.Disk{{}, {}}}, volatile: true}
	if err := NewPlan(s, &Settings{}, &Cluster{}).Run(t.Context(), &client.Client{VMs: c, Resources: c}, silent); !problem.Is(err, problem.Conflict) {
		t.Errorf("got %v", err)
	}
}

func TestReferencesNeedAnAllowedDirectory(t *testing.T) {
	c, other := &fakeCluster{}, writeFiles(t, tree{"system": system, "data": data})
	dir := writeFiles(t, tree{"absolute.xml": libvirtWith(other+"/system", other+"/data"), "link.xml": libvirtWith("link", "link")})
	os.Symlink(other+"/system", dir+"/link")
	c.wantNothing(t, c.run(t, Opener{}, dir+"/absolute.xml", Settings{}), "outside")
	c.wantNothing(t, c.run(t, Opener{}, dir+"/link.xml", Settings{}), "outside")
	c.want(t, c.run(t, Opener{Dirs: []string{other}}, dir+"/absolute.xml", Settings{}), system, data)
}

// A guest can write an image's header to its raw disk.
func TestRawDiskIsNotProbed(t *testing.T) {
	forged := slices.Clone(data)
	copy(forged, flatDescriptor("system", system))
	c, dir := &fakeCluster{}, writeFiles(t, tree{"vm.xml": libvirtWith("system", "forged"), "system": system, "forged": forged})
	c.want(t, c.run(t, Opener{}, dir+"/vm.xml", Settings{}), system, forged)
}

func TestInterruptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path, down := writeFiles(t, appliance())+"/erp.ovf", problem.New(problem.Unavailable, "", "the node is down")
		c := &fakeCluster{failures: map[string][]error{"disk2": slices.Repeat([]error{down}, attempts+1)}}
		if err := c.run(t, Opener{}, path, Settings{}); !errors.As(err, new(Interrupted)) || !slices.Equal(c.pending(), []string{"disk2"}) {
			t.Fatalf("got %v, and %v pending", err, c.pending())
		}
		if err := c.run(t, Opener{}, path, Settings{Pool: "other"}); !problem.Is(err, problem.Conflict) || c.vm == nil {
			t.Fatalf("other settings: %v", err)
		}
		if c.want(t, c.run(t, Opener{}, path, Settings{}), system, data); slices.Contains(c.uploads[1:], "root") {
			t.Errorf("a complete disk was uploaded again: %v", c.uploads)
		}
		c = &fakeCluster{failures: map[string][]error{"disk2": {problem.New(problem.Exhausted, "", "the pool is full")}}}
		c.wantNothing(t, c.run(t, Opener{}, path, Settings{}), "the pool is full")
	})
}

func TestSourceChangesDuringImport(t *testing.T) {
	c, dir, o := &fakeCluster{}, writeFiles(t, appliance()), &Opener{}
	defer o.Close()
	sources, err := o.Open(t.Context(), dir+"/erp.ovf")
	if err != nil {
		t.Fatal(err)
	}
	os.Chtimes(dir+"/data.vmdk", time.Time{}, time.Now().Add(time.Hour))
	c.wantNothing(t, NewPlan(sources[0], &Settings{}, &Cluster{}).Run(t.Context(), c.client(), silent), "has changed during the import")
}

func TestVirtV2VChangesOnlyTheCopy(t *testing.T) {
	dir := writeFiles(t, tree{
		"vm.xml": libvirtWith("system", "data"), "system": system, "data": data,
		"bin/virt-v2v-in-place": []byte("#!/bin/sh\n[ -z \"$FAIL\" ] || { echo \"$FAIL\"; exit 1; }\nfor domain; do :; done\n" +
			"printf virtio | dd conv=notrunc of=\"$(grep -o '/[^ ]*disk0.raw' \"$domain\")\"\n"),
	})
	t.Setenv("PATH", dir+"/bin:"+os.Getenv("PATH"))
	t.Setenv("TMPDIR", t.TempDir())
	t.Setenv("FAIL", "no root device found")
	c := &fakeCluster{}
	c.wantNothing(t, c.run(t, Opener{}, dir+"/vm.xml", Settings{VirtV2V: true}), "no root device found")
	t.Setenv("FAIL", "")
	c.want(t, c.run(t, Opener{}, dir+"/vm.xml", Settings{VirtV2V: true}), append([]byte("virtio"), system[6:]...), data)
	source, _ := os.ReadFile(dir + "/system")
	if left, _ := os.ReadDir(os.TempDir()); !bytes.Equal(source, system) || len(left) > 0 {
		t.Errorf("the source has changed, or temporary files remain: %v", left)
	}
}

func TestFind(t *testing.T) {
	dir := writeFiles(t, tree{
		"a/erp.vmx": {}, "a/erp.vmdk": {}, "a/._erp.vmx": {}, ".snapshot/erp.vmx": {}, "b/1.conf": []byte(proxmoxConfig), "b/ssh.conf": []byte("Port 22"),
		"c.vma.zst": {}, "d.xml": libvirtWith("a", "b"), "network.xml": []byte("<network><domain name='x'/></network>"),
	})
	found, err := Find(dir)
	if got := strings.ReplaceAll(strings.Join(found, " "), dir+"/", ""); got != "a/erp.vmx b/1.conf c.vma.zst d.xml" {
		t.Errorf("found %s, error %v", got, err)
	}
}

// discard is a sink that checks the bounds of a disk.
type discard int64

func (size discard) write(off int64, data []byte, _ int64) error {
	if off < 0 || off+int64(len(data)) > int64(size) {
		panic("a write is outside the disk")
	}
	return nil
}

func (discard) commit() error { return nil }

func FuzzArchives(f *testing.F) {
	f.Add(vmaOf(proxmoxConfig, vmfixture.Disk(1, 70<<10)))
	f.Add(tarOf(tree{"erp.ovf": ovfWith("")}))
	f.Fuzz(func(t *testing.T, archive []byte) {
		_, _, err := readTar(&diskimage.Part{Data: bytes.NewReader(archive), Size: int64(len(archive))})
		a, vmaErr := readVMAHeader(bytes.NewReader(archive))
		if vmaErr == nil {
			vmaErr = a.copy(t.Context(), &[256]sink{2: discard(a.devices[2].size)})
		}
		for _, err := range []error{err, vmaErr} {
			if err != nil && !problem.Is(err, problem.Invalid) {
				t.Fatal(err)
			}
		}
	})
}
