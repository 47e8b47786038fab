package backup

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestBackupsOfDeletedVMsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, key, found := state.New(), repository{"shop", "default"}, map[string]*timestamppb.Timestamp{}
		declare := func(revision uint64, name, id string) {
			store.Update(revision, time.Now(), func(tx *state.Tx) {
				tx.PutResource(&berthv1.Resource{Kind: "vm", Namespace: "shop", Name: name, Resolved: resource.Encode(&berthv1.VMResolved{Id: id})})
			})
		}
		var backups []*berthv1.StoredBackup
		add := func(id, kind, name string) {
			backups = append(backups, &berthv1.StoredBackup{Id: id, SourceId: id, Kind: kind, Name: name, CreateTime: timestamppb.New(time.Now().AddDate(-1, 0, 0))})
		}
		expect := func(after time.Duration, want ...string) {
			t.Helper()
			time.Sleep(after)
			if got := slices.Sorted(maps.Keys(noteDeleted(store.View(), key, backups, found, 48*time.Hour))); !slices.Equal(got, want) {
				t.Fatalf("the backups of %q expire, want %q", got, want)
			}
		}
		declare(1, "db", "aaaaaaaa-1")
		add("live", kindVM, "db.vm[0]/vm-aaaaaaaa")
		add("namesake", kindVM, "db.vm[0]/vm-bbbbbbbb")
		add("recovered", kindVM, "web.vm[0]/vm-cccccccc")
		add("deleted twice", kindVM, "mail.vm[0]/vm-dddddddd")
		add("of a job", kindVM, "legacy.g[0]/guest")
		add("volume", kindVolume, "data")
		expect(0) // the age of the backups does not count
		expect(47 * time.Hour)
		declare(2, "web", "cccccccc-1")
		backups = append(backups, &berthv1.StoredBackup{Id: "new", SourceId: "deleted twice", Kind: kindVM, Name: "mail.vm[0]/vm-dddddddd", CreateTime: timestamppb.Now()})
		expect(time.Hour, "namesake")
		expect(48*time.Hour, "deleted twice", "namesake")
	})
}
