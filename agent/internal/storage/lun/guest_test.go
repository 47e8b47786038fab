package lun

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/lib/debs"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// guestScript serves the guest's two disks with the kernel's NVMe/TCP and iSCSI targets on loopback.
// The NVMe namespace has two paths.
const guestScript = `#!/bin/sh
tar -xf /tools.tar -C /
ip link set lo up
mount -t configfs none /sys/kernel/config
cd /sys/kernel/config/nvmet
s=subsystems/nqn.2026-01.test:a
mkdir -p $s/namespaces/1
echo 1 >$s/attr_allow_any_host
printf /dev/vda >$s/namespaces/1/device_path
echo 11111111-2222-3333-4444-555555555555 >$s/namespaces/1/device_uuid
echo 1 >$s/namespaces/1/enable
for p in 4420 4421; do
	mkdir ports/$p
	echo ipv4 >ports/$p/addr_adrfam; echo tcp >ports/$p/addr_trtype; echo 127.0.0.1 >ports/$p/addr_traddr; echo $p >ports/$p/addr_trsvcid
	ln -s $PWD/$s ports/$p/subsystems/a
done
cd /sys/kernel/config/target
d=core/iblock_0/d t=iscsi/iqn.2026-01.test:a/tpgt_1
mkdir -p $d $t/lun/lun_0
echo udev_path=/dev/vdb >$d/control; echo 0123456789abcdef012345678 >$d/wwn/vpd_unit_serial; echo 1 >$d/enable
ln -s $PWD/$d $t/lun/lun_0/d
mkdir $t/np/127.0.0.1:3260
echo 0 >$t/attrib/authentication; echo 0 >$t/attrib/demo_mode_write_protect; echo 1 >$t/attrib/generate_node_acls; echo 1 >$t/enable
mkdir -p /etc/iscsi /run/lock/iscsi /var/lib/iscsi
echo root:x:0:0::/:/bin/sh >/etc/passwd
echo InitiatorName=iqn.2026-01.test:node >/etc/iscsi/initiatorname.iscsi
echo node.session.auth.authmethod = None >/etc/iscsi/iscsid.conf
export LD_LIBRARY_PATH=/tools PATH=/tools:$PATH
iscsid
BERTH_LUN_GUEST=1 /lun.test -test.run TestKernelClients -test.v
echo guest finished with $?
poweroff -f
`

// TestKernelClients runs itself in a guest, whose kernel has the initiators.
func TestKernelClients(t *testing.T) {
	if os.Getenv("BERTH_LUN_GUEST") == "" {
		runInGuest(t)
		return
	}
	for name, pool := range map[string]*berthv1.LUNPool{
		"nvme": {
			Wwids:   []string{"uuid.11111111-2222-3333-4444-555555555555"},
			Targets: []string{"nvme+tcp://127.0.0.1/nqn.2026-01.test:a", "nvme+tcp://127.0.0.1:4421/nqn.2026-01.test:a"},
		},
		"iscsi": {Wwids: []string{"360014050123456789abcdef012345678"}, Targets: []string{"iscsi://127.0.0.1/iqn.2026-01.test:a"}},
	} {
		t.Run(name, func(t *testing.T) {
			b, err := New(storage.Pool{Spec: &berthv1.StoragePool{Lun: pool}})
			must(t, err)
			useVolume(t, b)
			if added, err := b.Connect(t.Context()); added || err != nil {
				t.Errorf("connecting again: %v, %v", added, err)
			}
		})
	}
}

// useVolume takes a volume through its life on the pool's only LUN, which has 32 MiB.
func useVolume(t *testing.T, b *Backend) {
	ctx, img, use := t.Context(), image(filepath.Base(t.Name()), 4), storage.Use{Dir: "a"}
	var usage storage.Usage
	var err error
	if !delay.Poll(ctx, time.Minute, func() bool { usage, err = b.Probe(ctx); return err == nil }) || usage.Bytes != 31<<20 {
		t.Fatalf("Probe = %v, %v", usage, err)
	}
	img.Handle, err = b.Create(ctx, img)
	must(t, err)
	device, err := b.Attach(ctx, img, use)
	must(t, err)
	img.Bytes *= 2
	data := bytes.Repeat([]byte("data"), int(img.Bytes/4))
	must(t, errors.Join(b.Grow(ctx, img), os.WriteFile(device.Path, data, 0), b.Detach(ctx, img, use)))
	device, err = b.Attach(ctx, img, use)
	must(t, err)
	if read, err := os.ReadFile(device.Path); !bytes.Equal(read, data) {
		t.Errorf("read %d bytes that differ: %v", len(read), err)
	}
	must(t, errors.Join(b.Detach(ctx, img, use), b.Destroy(ctx, img)))
	if _, err := b.Create(ctx, image("next", 31)); err != nil {
		t.Errorf("reusing the LUN: %v", err)
	}
}

func runInGuest(t *testing.T) {
	suite.Release(t)
	if _, err := exec.LookPath("qemu-system-x86_64"); err != nil {
		t.Skip("needs QEMU")
	}
	dir := t.TempDir()
	self, err := os.Executable()
	must(t, errors.Join(err, os.WriteFile(dir+"/run.sh", []byte(guestScript), 0o700)))
	g := guest.For(t, "amd64").
		WithFullKernel(t, strings.Fields("virtio_pci virtio_blk loop crc32c_generic nvme-tcp nvmet-tcp sd_mod iscsi_tcp iscsi_target_mod target_core_iblock")...).
		WithFiles(t, map[string]string{"lun.test": self, "run.sh": dir + "/run.sh", "tools.tar": packInitiator(t, dir, self)})
	args := strings.Fields("-M q35 -accel tcg -m 512 -nodefaults -display none -serial stdio -no-reboot")
	for i := range 2 {
		path := filepath.Join(dir, fmt.Sprint(i))
		must(t, os.WriteFile(path, make([]byte, 32<<20), 0o600))
		args = append(args, "-drive", "if=virtio,format=raw,cache=unsafe,file="+path)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, "qemu-system-x86_64", append(args, "-kernel", g.Kernel, "-initrd", g.Initrd, "-append", g.Cmdline("/run.sh"))...).CombinedOutput()
	if !bytes.Contains(out, []byte("guest finished with 0")) || !bytes.Contains(out, []byte("PASS: TestKernelClients/iscsi")) {
		t.Errorf("%v:\n%s", err, out)
	}
}

// packInitiator returns an archive with open-iscsi, and with the libraries that it and self need.
func packInitiator(t *testing.T, dir, self string) string {
	root, err := debs.Cached(t.Context(), "amd64", "open-iscsi", "libopeniscsiusr", "libisns0", "libkmod2")
	if err != nil {
		t.Skipf("cannot fetch open-iscsi: %v", err)
	}
	files, _ := filepath.Glob(root + "/sbin/iscsi[ad]*")
	more, _ := filepath.Glob(root + "/usr/sbin/iscsi[ad]*")
	files = append(files, more...)
	ldd := exec.Command("ldd", append(files[:len(files):len(files)], self)...)
	ldd.Env = []string{"LD_LIBRARY_PATH=" + root + "/usr/lib/x86_64-linux-gnu:" + root + "/lib/x86_64-linux-gnu:" + root + "/usr/lib"}
	out, _ := ldd.Output() // fails for a static program
	for _, m := range regexp.MustCompile(`=> (/\S+)`).FindAllSubmatch(out, -1) {
		files = append(files, string(m[1]))
	}
	const script = `cd "$0" && mkdir tools lib64 && cp -Ln "$@" tools; cp -L /lib64/ld-linux-x86-64.so.2 lib64 && tar -cf tools.tar tools lib64`
	if out, err := exec.Command("sh", append([]string{"-c", script, dir}, files...)...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return dir + "/tools.tar"
}
