package lvm_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/lvm"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	roleEnv, barrierEnv = "BERTH_TEST_LVM_HOST", "BERTH_TEST_LVM_BARRIER"
	// stepReset fails unless the guest "a" has been reset.
	stepReset = "/reset"
	block     = 4096
)

var writer, incoming = storage.Use{Exclusive: true}, storage.Use{}

// TestTwoHosts runs two guests on one LUN. Host "a" has udev and multipath, and is finally reset by its watchdog.
// Host "b" has neither, and cannot discard.
func TestTwoHosts(t *testing.T) {
	if role := os.Getenv(roleEnv); role != "" {
		install(t)
		map[string]func(*testing.T){"a": hostA, "b": hostB}[role](t)
		return
	}
	suite.Release(t)
	t.Parallel()
	var meetings sync.Map
	gone, ended := context.WithCancel(t.Context())
	defer ended()
	barrier := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == stepReset {
			if gone.Err() == nil {
				w.WriteHeader(http.StatusConflict)
			}
			return
		}
		met, second := meetings.LoadOrStore(r.URL.Path, make(chan struct{}))
		if second {
			close(met.(chan struct{}))
			return
		}
		select {
		case <-met.(chan struct{}):
		case <-gone.Done():
			w.WriteHeader(http.StatusGone)
		}
	}))
	defer barrier.Close()
	lun := newLUN(t)
	var wg sync.WaitGroup
	for role, options := range map[string]string{"a": "discard_granularity=4096", "b": "discard_granularity=0"} {
		g := host(t, lun, 2, options, "^TestTwoHosts$", roleEnv+"="+role, barrierEnv+"="+strings.Replace(barrier.URL, "127.0.0.1", "10.0.2.2", 1))
		g.RealTime = true
		wait := g.Start(t)
		wg.Go(func() {
			console, err := wait()
			if ended(); err != nil || role == "b" && !storagetest.Passed(console) || role == "a" && (!strings.Contains(console, "sanlock hangs") || strings.Contains(console, "--- ")) {
				t.Errorf("host %s did not pass (QEMU: %v)", role, err)
			}
		})
	}
	wg.Wait()
}

// meet waits until the other host has reached the same step.
func meet(t *testing.T, step string) {
	t.Helper()
	t.Logf("%s: %s", os.Getenv(roleEnv), step)
	r, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Get(os.Getenv(barrierEnv) + step)
	if must(t, err); r.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s", step, r.Status)
	}
}

// transfer reads or writes past the host's cache.
func transfer(path string, offset int64, data []byte, write bool) error {
	f, err := os.OpenFile(path, map[bool]int{true: os.O_WRONLY | os.O_SYNC}[write]|unix.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	aligned, err := unix.Mmap(-1, 0, len(data), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	defer unix.Munmap(aligned)
	if copy(aligned, data); write {
		_, err = f.WriteAt(aligned, offset)
		return err
	}
	_, err = f.ReadAt(aligned, offset)
	copy(data, aligned)
	return err
}

func put(path string, offset int64, n uint64) error {
	return transfer(path, offset, binary.BigEndian.AppendUint64(make([]byte, block-8), n), true)
}

func get(t *testing.T, path string, offset int64) uint64 {
	t.Helper()
	data := make([]byte, block)
	must(t, transfer(path, offset, data, false))
	return binary.BigEndian.Uint64(data[block-8:])
}

// count writes rising numbers to the first block until a write fails. stop returns that error.
func count(t *testing.T, path string) (acknowledged *atomic.Uint64, stop func() error) {
	ctx, cancel := context.WithCancel(t.Context())
	acknowledged, failed := &atomic.Uint64{}, make(chan error, 1)
	must(t, put(path, 0, 0))
	go func() {
		var err error
		for err == nil && delay.Sleep(ctx, 200*time.Millisecond) == nil {
			if err = put(path, 0, acknowledged.Load()+1); err == nil {
				acknowledged.Add(1)
			}
		}
		failed <- err
	}()
	return acknowledged, func() error { cancel(); return <-failed }
}

func hostA(t *testing.T) {
	ctx := t.Context()
	t.Setenv("SYSTEMD_IGNORE_CHROOT", "1")
	shell(t, `P=$`+packagesEnv+`; mount -t overlay rules -o lowerdir=$P/lib:$P/usr/lib:/usr/lib /usr/lib; ln -s $P/bin/udevadm /run/systemd-udevd; /run/systemd-udevd --daemon >/dev/null 2>&1`)
	t.Setenv("PATH", os.Getenv("PATH")+":"+os.Getenv(packagesEnv)+"/bin")
	b, _ := backend(t, "san", "a", 1)
	_, err := b.Probe(ctx)
	wantError(t, err, "2 paths, but no multipath device")
	const multipath = ` multipath 0 0 1 1 round-robin 0 2 1 /dev/sda 1 /dev/sdb 1"`
	shell(t, `dmsetup create lun --uuid mpath-3`+wwn+` --table "0 $((5 << 21))`+multipath) // host "b" finds the LUN larger
	format(t, b)
	small := join(t, b)
	img := create(t, b, "vm-1", 16)
	path := attach(t, b, img, writer)
	hidesGuestLVM(t, b)

	must(t, put(path, 8<<20, 7))
	meet(t, "/open")
	meet(t, "/migrated")
	if get(t, path, 8<<20) != 8 {
		t.Error("the source does not see the target's write")
	}
	if usage := join(t, b); usage.Bytes < small.Bytes+900<<20 || !strings.Contains(b.Warning(), "still has the old size") {
		t.Errorf("the pool has grown from %d to %d bytes, with the warning %q", small.Bytes, usage.Bytes, b.Warning())
	}
	shell(t, `dmsetup reload lun --table "0 $(cat /sys/block/sda/size)`+multipath+`; dmsetup resume lun`)
	_, err = b.Snapshot(ctx, img, "both")
	wantError(t, err, "node b may still write")
	wantError(t, b.Grow(ctx, storage.Image{ID: img.ID, Bytes: 24 << 20}), "node b may still write")
	must(t, b.Detach(ctx, img, writer))
	meet(t, "/source-closed")
	meet(t, "/mirrored")
	_, err = b.Attach(ctx, img, incoming)
	wantError(t, err, "another node is taking a snapshot")
	must(t, b.Detach(ctx, img, incoming))
	meet(t, "/kept-out")
	failCopies(t, b)
	meet(t, "/grown")

	if path = attach(t, b, img, writer); get(t, path, 24<<20-block) != 0 {
		t.Error("the volume has returned with old data in its new space")
	}
	_, stop := count(t, path)
	meet(t, "/partitioned")
	meet(t, "/fenced")
	if stop(); put(path, 0, 1) == nil {
		t.Error("the fenced host can write")
	}
	wantError(t, b.Check(ctx, img, writer, nil), "fenced")
	img.Bytes = 32 << 20
	if b.Grow(ctx, img) == nil || put(path, 0, 1) == nil {
		t.Error("the fenced host has grown or written the volume")
	}
	must(t, b.Detach(ctx, img, writer))

	loseLUN(t, b)
	shell(t, `dd if=/dev/mapper/guest-root of=/dev/null count=1 iflag=direct`) // the host's other volume groups still work
	img = create(t, b, "hung", 1)
	count(t, attach(t, b, img, writer))
	shell(t, `kill -STOP $(cat /run/sanlock/sanlock.pid) $(cat /run/berth-lvm/*/keeper.pid)`)
	if t.Failed() { // the reset would hide it
		return
	}
	t.Log("sanlock hangs")
	meet(t, "/hung")
	time.Sleep(10 * time.Minute)
	t.Error("the watchdog has not reset the host")
}

func format(t *testing.T, b *lvm.Backend) {
	shell(t, `mkswap /dev/dm-0`)
	_, err := b.Probe(t.Context())
	wantError(t, err, "not formatted")
	content, err := b.Format(t.Context(), "")
	if again, _ := b.Format(t.Context(), "something else"); !strings.HasPrefix(content, "swap ") || again != content || err != nil {
		t.Fatalf("formatting a LUN with data: %q, then %q, %v", content, again, err)
	}
	for range 2 {
		if left, err := b.Format(t.Context(), content); left != "" || err != nil {
			t.Fatalf("Format = %q, %v", left, err)
		}
	}
}

// hidesGuestLVM stores a volume group in a volume. On a loop device, LVM and udev find it, and systemd would activate it.
func hidesGuestLVM(t *testing.T, b *lvm.Backend) {
	shell(t, `cd /var/tmp; truncate -s 8M disk; L=$(losetup -f --show disk); export LVM_SYSTEM_DIR=/var/tmp; vgcreate -s 1m guest $L; lvcreate -an -Zn -L 1m -n root guest
		udevadm settle; vgchange -an guest; losetup -d $L; udevadm settle; rm -rf /run/lvm/*_online`)
	img := create(t, b, "nested", 8)
	shell(t, `dd if=/var/tmp/disk bs=1M conv=fsync of=`+attach(t, b, img, writer))
	must(t, b.Detach(t.Context(), img, writer))
	attach(t, b, img, writer)
	const list = `udevadm settle; dmsetup ls; LVM_SYSTEM_DIR=/var/tmp vgs; ls /dev/disk/by-id`
	if out := shell(t, list); strings.Contains(out, "guest") || strings.Count(out, "lvm-pv-uuid") > 1 {
		t.Errorf("the host sees the guest's volume group:\n%s", out)
	}
	if out := shell(t, `losetup -f /var/tmp/disk; `+list); !strings.Contains(out, "guest") || strings.Count(out, "lvm-pv-uuid") != 2 {
		t.Errorf("the host does not see a volume group on any device, so the check above is void:\n%s", out)
	}
	shell(t, `LVM_SYSTEM_DIR=/var/tmp vgchange -ay guest`)
	must(t, b.Detach(t.Context(), img, writer))
}

// failCopies checks that a failed copy never counts as a snapshot or as a volume's content.
func failCopies(t *testing.T, b *lvm.Backend) {
	ctx, img, good, programs := t.Context(), create(t, b, "copies", 4), storage.Snapshot{Name: "good"}, t.TempDir()
	must(t, errors.Join(put(attach(t, b, img, writer), 0, 1), b.Detach(ctx, img, writer)))
	_, err := b.Snapshot(ctx, img, good.Name)
	must(t, errors.Join(err, put(attach(t, b, img, writer), 0, 2), b.Detach(ctx, img, writer)))

	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	must(t, os.Symlink("/bin/false", programs+"/qemu-img"))
	_, err = b.Snapshot(ctx, img, "bad")
	if survey, _ := b.Survey(ctx, img); err == nil || len(survey.Snapshots) != 1 {
		t.Errorf("a failed copy returns %v, and leaves %v", err, survey.Snapshots)
	}
	wantError(t, b.Revert(ctx, img, good), "qemu-img")
	_, err = b.Attach(ctx, img, writer)
	wantError(t, err, "has not completed")
	wantError(t, b.DeleteSnapshot(ctx, img, good), "has not completed")
	must(t, errors.Join(b.Detach(ctx, img, writer), os.Remove(programs+"/qemu-img"), b.Revert(ctx, img, good)))
	if get(t, attach(t, b, img, writer), 0) != 1 {
		t.Error("the repeated revert has not restored the snapshot")
	}

	shell(t, `dmsetup remove --retry /dev/mapper/*-w.copies.*`)
	wantError(t, b.Check(ctx, img, writer, nil), "another program has deactivated")
	must(t, b.Detach(ctx, img, writer))
	if locks := shell(t, `lvmlockctl --info`); strings.Contains(locks, "LK LV ex") {
		t.Errorf("the writer's lock remains:\n%s", locks)
	}
	must(t, b.Destroy(ctx, img))
}

// loseLUN fails one path and then both. The host must cut its volumes off instead of being reset, and return.
func loseLUN(t *testing.T, b *lvm.Backend) {
	ctx, img := t.Context(), create(t, b, "paths", 1)
	path := attach(t, b, img, writer)
	// On the emulated console, the messages about each failed renewal would take the time that the host needs.
	syslog, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: "/dev/log"})
	must(t, err)
	defer syslog.Close()
	go io.Copy(io.Discard, syslog)
	shell(t, `dmesg -n 1; echo offline >/sys/block/sda/device/state`)
	if _, err := b.Probe(ctx); err != nil || !strings.Contains(b.Warning(), "lost 1 of 2 paths: sda is offline") {
		t.Errorf("with one path: %v, and the warning %q", err, b.Warning())
	}
	must(t, put(path, 0, 5))
	shell(t, `echo offline >/sys/block/sdb/device/state`)
	_, err = b.Probe(ctx)
	wantError(t, err, "lost 2 of 2 paths")
	delay.PollEvery(ctx, time.Second, 4*time.Minute, func() bool { err = b.Check(ctx, img, writer, nil); return err != nil })
	if wantError(t, err, "could not renew its lease"); !errors.Is(err, storage.ErrLost) {
		t.Errorf("%v is not a loss", err)
	}
	must(t, b.Detach(ctx, img, writer))
	shell(t, `for d in sda sdb; do echo running >/sys/block/$d/device/state; dmsetup message lun 0 reinstate_path /dev/$d; done`)
	if join(t, b); get(t, attach(t, b, img, writer), 0) != 5 || b.Warning() != "" {
		t.Errorf("after the outage, the write is lost or the warning %q remains", b.Warning())
	}
}

func hostB(t *testing.T) {
	ctx, img := t.Context(), storage.Image{ID: "vm-1", Bytes: 16 << 20}
	shell(t, `echo 1 >/sys/block/sdb/device/delete`)
	meet(t, "/open")
	b, dir := joinUsedLUN(t)
	_, err := b.Attach(ctx, img, writer)
	wantError(t, err, "node a may still write")
	must(t, b.Detach(ctx, img, writer))
	wantError(t, b.Destroy(ctx, img), "locked by other host")
	path := attach(t, b, img, incoming)
	must(t, put(path, 8<<20, get(t, path, 8<<20)+1))
	meet(t, "/migrated")
	meet(t, "/source-closed")
	snapshotWhileWriting(t, b, img, path)
	reuseSpace(t, b, img, path)
	restartDaemons(t, b, img)
	must(t, b.Detach(ctx, img, incoming))
	meet(t, "/grown")

	meet(t, "/partitioned")
	succeed(t, b, img)
	meet(t, "/fenced")
	meet(t, "/hung")
	succeed(t, b, storage.Image{ID: "hung"})
	meet(t, stepReset)

	must(t, errors.Join(b.Detach(ctx, img, writer), b.Detach(ctx, storage.Image{ID: "hung"}, writer), lvm.Leave(ctx, dir)))
	if left := shell(t, `dmsetup ls; ls -d /run/berth-lvm 2>/dev/null || :; grep -lxE 'sanlock|wdmd|lvmlockd' /proc/[0-9]*/comm || :`); left != "No devices found\n" {
		t.Errorf("after leaving the pool, the host has:\n%s", left)
	}
}

// joinUsedLUN first mistakes the LUN for a spare one, and then uses the host ID of host "a".
func joinUsedLUN(t *testing.T) (*lvm.Backend, string) {
	ctx := t.Context()
	other, otherDir := backend(t, "other", "b", 2)
	awaitProblem(t, other, "holds LVM data")
	content, err := other.Format(ctx, "")
	if !strings.Contains(content, "of volume group berth_san_") {
		t.Fatalf("formatting the LUN of another pool: %q, %v", content, err)
	}
	_, err = other.Format(ctx, content)
	wantError(t, err, "another host is writing")
	must(t, lvm.Leave(ctx, otherDir))

	twin, _ := backend(t, "san", "b", 1)
	awaitProblem(t, twin, `host "a.`)
	b, dir := backend(t, "san", "b", 2)
	join(t, b)
	shell(t, `kill -KILL $(cat /run/lvmlockd.pid)`) // without locks, its successor adopts no lockspace
	awaitProblem(t, b, "acquiring its lease")
	join(t, b)

	shell(t, `for host in /sys/class/scsi_host/*; do grep -qx virtio_scsi $host/proc_name || continue; echo '- - -' >$host/scan; done; until [ -e /dev/sdb ]; do sleep 1; done`)
	if join(t, b); !strings.Contains(b.Warning(), "uses only /dev/sda") {
		t.Errorf("with a second path that came late, the warning is %q", b.Warning())
	}
	left, err := b.Format(ctx, content) // as in a cluster that has lost its state
	if ids, _ := b.List(ctx); left != "" || err != nil || len(ids) != 2 {
		t.Errorf("formatting the pool again: %q, %v, and the volumes %q", left, err, ids)
	}
	return b, dir
}

// restartDaemons kills lvmlockd and the agent while a snapshot is being taken.
func restartDaemons(t *testing.T, b *lvm.Backend, img storage.Image) {
	_, err := b.PrepareSnapshot(t.Context(), img, "interrupted")
	must(t, err)
	shell(t, `kill -KILL $(cat /run/lvmlockd.pid)`)
	lvm.RestartAgent()
	join(t, b)
	if survey, err := b.Survey(t.Context(), img); err != nil || len(survey.Snapshots) != 1 || strings.Contains(shell(t, `dmsetup table`), "mirror") {
		t.Errorf("after the restart, the volume has %v (%v), and the devices:\n%s", survey.Snapshots, err, shell(t, `dmsetup table`))
	}
}

// snapshotWhileWriting checks that a snapshot has the content at the split, and not at the start of its copy.
func snapshotWhileWriting(t *testing.T, b *lvm.Backend, img storage.Image, path string) {
	acknowledged, stop := count(t, path)
	finish, err := b.PrepareSnapshot(t.Context(), img, "s")
	must(t, err)
	join(t, b) // a probe spares the mirror
	meet(t, "/mirrored")
	meet(t, "/kept-out")
	must(t, errors.Join(stop(), put(path, 4<<20, 9)))
	shell(t, `dmsetup table | grep mirror`)
	_, err = b.Snapshot(t.Context(), img, "s")
	finish()
	must(t, errors.Join(err, put(path, 4<<20, 10)))
	use := storage.Use{Dir: "reader", Snapshot: storage.Snapshot{Name: "s"}}
	snapshot := attach(t, b, img, use)
	if got, want := fmt.Sprint(get(t, snapshot, 0), get(t, snapshot, 4<<20), get(t, snapshot, 8<<20)), fmt.Sprint(acknowledged.Load(), 9, 8); got != want || acknowledged.Load() == 0 {
		t.Errorf("the snapshot has %s, want %s", got, want)
	}
	must(t, b.Detach(t.Context(), img, use))
}

// reuseSpace frees extents that hold data, and gives them to a volume that grows and to a new one.
func reuseSpace(t *testing.T, b *lvm.Backend, img storage.Image, path string) {
	ctx, old, data := t.Context(), create(t, b, "old", 32), bytes.Repeat([]byte{0xee}, 32<<20)
	must(t, errors.Join(transfer(attach(t, b, old, writer), 0, data, true), b.Detach(ctx, old, writer)))
	img.Bytes = 24 << 20
	must(t, errors.Join(b.Destroy(ctx, old), b.Grow(ctx, img)))
	fresh := create(t, b, "new", 16)
	must(t, errors.Join(transfer(path, 16<<20, data[:8<<20], false), transfer(attach(t, b, fresh, writer), 0, data[8<<20:24<<20], false), b.Detach(ctx, fresh, writer)))
	if n := bytes.Count(data[:24<<20], []byte{0}); n != 24<<20 {
		t.Errorf("only %d bytes of the new space are zero", n)
	}
	usage := join(t, b)
	_, err := b.Create(ctx, storage.Image{ID: "large", Stage: "first", Bytes: usage.Bytes - usage.Used + 64<<20})
	if wantError(t, err, "the pool is full"); !problem.Is(err, problem.Exhausted) {
		t.Errorf("%v has another kind", err)
	}
}

// succeed fences host "a", which is counting in the volume, and takes the volume over.
func succeed(t *testing.T, b *lvm.Backend, img storage.Image) {
	var err error
	if !delay.PollEvery(t.Context(), time.Second, 8*time.Minute, func() bool {
		_, err = b.Fence(t.Context(), img, &berthv1.VolumeWriter{NodeId: "a"}, nil)
		return err == nil
	}) {
		t.Fatal(err)
	}
	path := attach(t, b, img, writer)
	last := get(t, path, 0)
	must(t, put(path, 0, 1<<40))
	if time.Sleep(3 * time.Second); last == 0 || get(t, path, 0) != 1<<40 {
		t.Errorf("the old writer had counted to %d, and the volume now has %d", last, get(t, path, 0))
	}
}
