package qemu_test

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/testkit/cephtest"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// rbdVolume creates a volume in a new Ceph cluster.
func (f *fixture) rbdVolume(name string, mib uint64) drivers.Volume {
	ceph, key := cephtest.Start(f.TB), filepath.Join(f.TempDir(), "key")
	_, err := ceph.Run(f.ctx(), "rbd", "create", "--size", fmt.Sprint(mib), name)
	f.must(err)
	secret, err := base64.StdEncoding.DecodeString(ceph.Key)
	f.must(errors.Join(err, os.WriteFile(key, secret, 0o600)))
	host, port, err := net.SplitHostPort(ceph.Monitor)
	f.must(err)
	return drivers.Volume{Name: name, ID: name, SizeMiB: mib, Shared: true, Secrets: map[string]string{"ceph": key}, Blockdev: fmt.Sprintf(
		`{"driver":"raw","file":{"driver":"rbd","pool":%q,"image":%q,"user":%q,"key-secret":"ceph","server":[{"host":%q,"port":%q}]}}`, cephtest.Pool, name, cephtest.User, host, port)}
}

// A guest that has touched every page, and keeps writing to RBD and to a local disk, survives a backup and a
// migration with the grant that the servers give it.
func TestFullGuestIsNotKilled(t *testing.T) {
	suite.Full(t)
	const guestMiB = 512
	f, dest := setUp(t), anotherHost(t)
	config := qemutest.With(qemutest.Machine(f.g,
		// The pages must not be zeros, which a migration does not send.
		"cd /dev/shm; head -c 1048576 /dev/urandom >m; for i in $(seq 32); do cat m; done >x; for i in $(seq 11); do cat x >$i; done; echo filled $(du -sm .)",
		"while for d in vda vdb; do dd if=x of=/dev/$d bs=8M oflag=direct 2>/dev/null; done; do echo wrote; sleep 1; done",
	), drivertest.Config{"disk": []any{volumeDisk("data"), block{"name": "own", "size": 32}}})
	config["cmdline"] = "init_on_free=1 pti=on " + config["cmdline"].(string) // the first clears all memory at boot; see TestPostCopy
	volume := f.rbdVolume("data", 32)
	from, to := f.task(config), dest.task(config)
	for _, task := range []*drivers.Task{from, to} {
		task.Volumes, task.Resources.MemoryMib = []drivers.Volume{volume}, guestMiB
		task.Grant.Cells[0].MemoryMib = (&berthv1.Task{Driver: "qemu", Config: task.Config, Resources: task.Resources}).ReservedMemoryMiB()
	}
	keepsWriting := func(f *fixture, task *drivers.Task, when string) {
		n := strings.Count(output(task), "wrote")
		f.waitUntil("the guest to write "+when, func() bool { return strings.Count(output(task), "wrote") > n })
		stats, err := f.d.Stats(f.ctx(), task.ID)
		f.must(err)
		if t.Logf("%s: %d MiB, of %d MiB reserved", when, stats.MemoryBytes>>20, task.Grant.Cells[0].GetMemoryMib()); stats.MemoryBytes < guestMiB<<20*9/10 {
			t.Errorf("%s, the guest's memory is not in use, so the test proves nothing", when)
		}
	}
	f.start(from)
	f.awaitConsole(from, "filled 385")
	keepsWriting(f, from, "at first")
	req := &drivers.ReadRequest{Dir: t.TempDir(), Track: func(*drivers.DiskView) drivers.Marks { return drivers.Marks{New: "a"} }}
	f.must(f.d.ReadDisks(f.ctx(), from.ID, req, func(instant *drivers.Instant) error {
		for _, view := range instant.Disks {
			data, err := view.Open(f.ctx())
			f.must(err)
			_, err = io.Copy(io.Discard, io.NewSectionReader(data, 0, int64(view.Size)))
			f.must(err)
			keepsWriting(f, from, "during a backup")
			f.must(data.Close())
		}
		return nil
	}))
	f.migrateTo(dest, from, to, f.offerTo(dest, from, to))
	keepsWriting(dest, to, "after a migration")
}
