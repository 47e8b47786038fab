package store

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"go.etcd.io/bbolt"

	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// migrations bring what earlier releases stored to today's format. A migration's number is its position, from 1, so
// only append to the list. Workloads are running meanwhile. After a crash, changes to files stay but the number does
// not, so a migration must be idempotent.
var migrations = []func(tx *bbolt.Tx, dataDir string) error{
	addLaterBuckets,
	writeVMIdentities,
}

// migrate runs the migrations that a store has not had, and records the last one's number.
func migrate(tx *bbolt.Tx, dataDir string) error {
	var done uint64
	err := each(tx, bucketMeta, []byte(metaMigration), func(_, value []byte) error {
		done, _ = binary.Uvarint(value) // 0 for an invalid number, which only repeats migrations
		return nil
	})
	if err != nil || done >= uint64(len(migrations)) {
		return err
	}
	for ; done < uint64(len(migrations)); done++ {
		err := migrations[done](tx, dataDir)
		if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
			break // only a running agent can free space; its next start continues
		} else if err != nil {
			return fmt.Errorf("migration %d: %w", done+1, err)
		}
	}
	return put(tx, bucketMeta, []byte(metaMigration), binary.AppendUvarint(nil, done))
}

func addLaterBuckets(tx *bbolt.Tx, _ string) error {
	return createBuckets(root(tx), bucketHealth, bucketResources)
}

// writeVMIdentities records the identities that the first release derived from the allocation's ID, so that a VM keeps
// its UUID and MAC addresses in its next allocation. A VM on shared storage or on volumes has always had its own.
func writeVMIdentities(tx *bbolt.Tx, dataDir string) error {
	content, err := load(tx)
	if err != nil {
		return err
	}
	jobs := map[JobKey]*berthv1.Job{}
	for _, job := range content.Jobs {
		jobs[KeyOf(job)] = job
	}
	for _, a := range content.Allocs {
		for _, t := range jobs[KeyFor(a)].GroupNamed(a.GetGroup()).GetTasks() {
			stored := content.Tasks[TaskKey{a.GetId(), t.GetName()}]
			if stored == nil || stored.State.GetStartTime() == nil || t.GetDriver() != "qemu" || t.SharedStorage() != "" || len(t.VolumeDisks()) > 0 {
				continue
			}
			for _, dir := range []string{persist.TaskDiskDir(filepath.Join("tasks", t.GetName())), persist.DiskDir("shared/data", t.GetName())} {
				if err := writeIdentity(filepath.Join(dataDir, "allocs", a.GetId()), dir, a.GetId()+"/"+t.GetName()); err != nil {
					return fmt.Errorf("recording the identity of the VM in allocation %s: %w", a.GetId(), err)
				}
			}
		}
	}
	return nil
}

// writeIdentity gives a directory that has disks an identity file, unless it has one. Running tasks can
// write to the directory, so no symbolic link may lead out of allocDir.
func writeIdentity(allocDir, dir, id string) error {
	if disks, _ := persist.DiskFiles(filepath.Join(allocDir, dir)); len(disks) == 0 {
		return nil
	}
	alloc, err := os.OpenRoot(allocDir)
	if err != nil {
		return err
	}
	defer alloc.Close()
	if info, err := alloc.Lstat(dir); err != nil || !info.IsDir() {
		return nil //nolint:nilerr // a task has put a link in the path, which must not stop the agent
	}
	name := filepath.Join(dir, persist.IdentityFile)
	if _, err := alloc.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	data, _ := json.Marshal(map[string]string{"id": id}) // strings always encode
	const temporary = "identity.new"                     // in allocDir, where tasks cannot write
	if err := errors.Join(alloc.WriteFile(temporary, data, 0o600), syncIn(alloc, temporary)); err != nil {
		return err
	}
	if err := alloc.Rename(temporary, name); err != nil {
		return err
	}
	return syncIn(alloc, dir)
}

func syncIn(dir *os.Root, name string) error {
	f, err := dir.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // opening a FIFO would block
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
