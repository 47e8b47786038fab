package backup

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/backuprules"
)

// A backup that is older than the job belongs to a namesake, unless a recovered vm resource owns the job.
func TestBackupsOlderThanTheJob(t *testing.T) {
	var l latestBackups
	l.reset(func(repository) {})
	l.noteListing(repository{"shop", "default"}, []*berthv1.StoredBackup{{Kind: kindVM, Name: "db", CreateTime: timestamppb.New(time.Now().Add(-time.Hour))}}, true)
	for owner, want := range map[string]bool{"": false, "vm/db": true} {
		since := ownSince(&berthv1.Job{Name: "db", Owner: owner, SubmitTime: timestamppb.Now()})
		if got := !l.get("shop/db", since).newest.IsZero(); got != want {
			t.Errorf("owner %q: the backup counts: %t, want %t", owner, got, want)
		}
		if b := l.get("shop/other", since); b != (latestBackup{}) {
			t.Errorf("owner %q: a VM without backups has %v", owner, b)
		}
	}
}

func TestBackupDuringOptOutNeverExpires(t *testing.T) {
	o := &berthv1.BackupOrder{Request: &berthv1.BackupAllocRequest{}}
	optOut := backuprules.Effective{Policy: &berthv1.BackupPolicy{Keep: 7}, Origin: backuprules.Project, Inherited: true}
	if setRetention(o, optOut, &berthv1.Node{FeatureLevel: inheritedLevel}); o.GetInherited() || o.GetRequest().GetKeep() != 0 {
		t.Errorf("got the order %v", o)
	}
}

// After a restart, the first listing fails because no node has a session yet.
func TestFailedListingIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l latestBackups
		key, requests := repository{"shop", "default"}, 0
		l.reset(func(repository) { requests++ })
		l.awaits(key.namespace, key.target)
		l.noteListing(key, nil, false)
		time.Sleep(readyPoll)
		if awaited := l.awaits(key.namespace, key.target); !awaited || requests != 2 {
			t.Errorf("after a failure: awaited %t, with %d requests", awaited, requests)
		}
		if l.noteListing(key, nil, true); l.awaits(key.namespace, key.target) {
			t.Error("a complete listing is still awaited")
		}
	})
}
