package virtual

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A policy covers a VM that is older than it, survives an election, spares the earlier backups, and lets the backups
// expire after the VM's deletion.
func TestBackupPolicyOfVM(t *testing.T) {
	suite.Full(t)
	bin, err := filepath.Abs("testdata/bin")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	target := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m := newVMModel(t, 0, target)
		defer m.close()
		for len(m.vms) == 0 {
			m.createVM("", vmState{})
		}
		name := slices.Collect(maps.Keys(m.vms))[0]
		manual := m.backupOf(name).ref.GetId()
		backups := func() (ids []string) {
			stored, err := berthv1.NewBackupServiceClient(m.conn()).ListStoredBackups(m.as(m.owner), &berthv1.ListStoredBackupsRequest{Namespace: m.owner.namespace})
			m.must(nil, err)
			for _, b := range stored.GetBackups() {
				if b.GetKind() == "vm" {
					ids = append(ids, b.GetId())
				}
			}
			return ids
		}
		m.must(berthv1.NewResourceServiceClient(m.conn()).SetResource(m.as(m.operator), &berthv1.SetResourceRequest{
			Kind: "workload_defaults", Namespace: m.owner.namespace, Name: "default", Spec: resource.Encode(&berthv1.WorkloadDefaults{
				Backup: &berthv1.BackupPolicy{Schedule: "@every 5m", Keep: 1}, KeepDeletedVmBackups: durationpb.New(time.Hour),
			}),
		}))
		for range 2 {
			before := backups()
			time.Sleep(11 * time.Minute)
			if ids := backups(); len(ids) != 2 || ids[0] != manual || slices.Contains(before, ids[1]) || m.info(name).GetBackupOrigin() != "project" {
				t.Fatalf("the backups are %q after %q, want %s and a new one", ids, before, manual)
			}
			m.servers[0].crash()
			m.servers[0].start()
			time.Sleep(30 * time.Second)
			m.recover()
		}

		m.deleteVM(name)
		time.Sleep(time.Hour - 5*time.Minute)
		if len(backups()) == 0 {
			t.Fatal("the backups have expired early")
		}
		time.Sleep(70 * time.Minute)
		if ids := backups(); len(ids) > 0 {
			t.Errorf("the deleted VM still has the backups %q", ids)
		}
	})
}
