package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestPreferFrozen(t *testing.T) {
	for field, want := range map[string]bool{"": true, "config.guest_agent": true, "repository": false, "target": false, "location": false, "credentials": false} {
		unfrozen := false
		err := preferFrozen(t.Context(), func(frozen bool) error {
			if unfrozen = !frozen; frozen {
				return problem.New(problem.Unavailable, field, "failed")
			}
			return nil
		})
		if unfrozen != want || (err == nil) != want {
			t.Errorf("after an error in %q: backed up without a freeze: %t, %v", field, unfrozen, err)
		}
	}
}

// scheduleLab is a project whose volumes are named NODE.N. Backups on the node "hung" never finish.
type scheduleLab struct {
	*Service
	revision uint64
	mu       sync.Mutex
	started  map[string]int
}

func (l *scheduleLab) update(write func(*state.Tx)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.revision++
	l.Store.Update(l.revision, time.Now(), write)
}

func (l *scheduleLab) set(kind, namespace string, spec proto.Message) {
	l.update(func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: kind, Namespace: namespace, Name: "default", Spec: resource.Encode(spec), SpecRevision: l.revision, CreateTime: timestamppb.Now()})
	})
}

func (l *scheduleLab) backUp(ctx context.Context, s subject, node string) error {
	l.update(func(tx *state.Tx) {
		if l.started[node]++; node != "hung" {
			v := proto.CloneOf(s.volume)
			v.State.LastBackup = &berthv1.VolumeBackup{CreateTime: timestamppb.Now()}
			tx.PutVolume(v)
		}
	})
	if node == "hung" {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (l *scheduleLab) expect(t *testing.T, started map[string]int, problems ...string) {
	t.Helper()
	synctest.Wait()
	r := &feature.Report{View: l.Store.View(), Now: time.Now()}
	addSubjects(r, l.inventory(r.View), false)
	var got []string
	for _, p := range r.Problems {
		if !p.Settling {
			got = append(got, p.Namespace+" "+p.Summary)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !maps.Equal(l.started, started) || !slices.Equal(got, problems) {
		t.Fatalf("started %v with the problems %q, want %v and %q", l.started, got, started, problems)
	}
}

func TestSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &scheduleLab{Service: &Service{Host: &feature.Host{Backend: &rpc.Backend{Store: state.New(), Log: slog.New(slog.DiscardHandler)}}}, started: map[string]int{}}
		l.update(func(tx *state.Tx) {
			tx.PutNamespace(&berthv1.Namespace{Name: "shop", Template: "default"})
			for i := range 40 {
				name := fmt.Sprintf("%s.%02d", []string{"hung", "sound"}[i/20], i)
				tx.PutVolume(&berthv1.Volume{Namespace: "shop", Name: name, Spec: &berthv1.VolumeSpec{}, State: &berthv1.VolumeState{Id: name}, CreateTime: timestamppb.Now()})
			}
		})
		nodeOf := func(_ *state.View, s subject) (string, bool) { return strings.Split(s.name, ".")[0], true }
		go (&scheduler{Service: l.Service, node: nodeOf, backUp: l.backUp}).run(t.Context())
		const hung = "volume/hung.00, volume/hung.01, volume/hung.02, volume/hung.03, volume/hung.04"
		time.Sleep(48 * time.Hour) // until midnight
		l.expect(t, map[string]int{}, "shop has no backups of "+hung+" and 35 more")

		l.set("backup_target", "", &berthv1.BackupTarget{})
		l.expect(t, map[string]int{})
		time.Sleep(4 * time.Hour)
		l.expect(t, map[string]int{"hung": backupsPerNode, "sound": 20}, "shop has late or failed backups of "+hung+" and 15 more")

		l.set("workload_defaults", "shop", &berthv1.WorkloadDefaults{Backup: &berthv1.BackupPolicy{Target: "default", Schedule: "30 4 * * *"}})
		time.Sleep(time.Hour)
		l.expect(t, map[string]int{"hung": backupsPerNode, "sound": 40})

		l.set("workload_defaults", "shop", &berthv1.WorkloadDefaults{Backup: &berthv1.BackupPolicy{Target: "default"}})
		time.Sleep(48 * time.Hour)
		l.expect(t, map[string]int{"hung": backupsPerNode, "sound": 40})
	})
}

func TestHungBackupYieldsToDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, began := state.New(), time.Now()
		time.AfterFunc(3*time.Hour, func() {
			store.Update(1, time.Now(), func(tx *state.Tx) { tx.PutNode(&berthv1.Node{Id: "n1", Drain: &berthv1.Drain{}}) })
		})
		err := yieldToDrain(t.Context(), store, "n1", func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if waited := time.Since(began) - 3*time.Hour; !errors.Is(err, errDrain) || (waited-drainWait).Abs() > time.Minute {
			t.Errorf("the drain waited for %v, and the backup returned %v", waited, err)
		}
	})
}

// A VM is late although no backup of it has returned in this term.
func TestVMIsLateAfterElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &scheduleLab{Service: &Service{Host: &feature.Host{Backend: &rpc.Backend{Store: state.New()}}}}
		job := &berthv1.Job{}
		err := protojson.Unmarshal([]byte(`{"namespace": "shop", "name": "db", "owner": "vm/db", "version": 1, "groups": [{"name": "vm", "count": 1, "volumes": [{"name": "root"}],
			"tasks": [{"name": "t", "driver": "qemu", "config": {"disks": [{"name": "root", "volume": "root"}]}}]}]}`), job)
		if err != nil {
			t.Fatal(err)
		}
		l.update(func(tx *state.Tx) {
			tx.PutNamespace(&berthv1.Namespace{Name: "shop", Template: "default"})
			tx.PutJob(job)
			tx.PutVolume(&berthv1.Volume{Namespace: "shop", Name: "root", Spec: &berthv1.VolumeSpec{}, State: &berthv1.VolumeState{Id: "v", Vm: "db"}, CreateTime: timestamppb.Now()})
		})
		l.expect(t, nil, "shop has no backups of vm/db")
		l.set("backup_target", "", &berthv1.BackupTarget{})
		time.Sleep(6 * time.Hour)
		l.latest.reset(func(repository) {}) // the listing hangs
		l.expect(t, nil)
		time.Sleep(listTimeout)
		l.expect(t, nil, "shop has been due for a backup for 4 h")
		l.latest.noteListing(repository{"shop", "default"}, []*berthv1.StoredBackup{{Kind: kindVM, Name: "db.vm[0]/t", CreateTime: timestamppb.Now()}}, true)
		l.expect(t, nil)
	})
}

func TestOldDataIsNotLateForANewPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &scheduleLab{Service: &Service{Host: &feature.Host{Backend: &rpc.Backend{Store: state.New()}}}}
		l.latest.reset(func(repository) {})
		l.update(func(tx *state.Tx) {
			tx.PutNamespace(&berthv1.Namespace{Name: "lab"})
			tx.PutVolume(&berthv1.Volume{Namespace: "lab", Name: "data", Spec: &berthv1.VolumeSpec{}, State: &berthv1.VolumeState{Id: "v"}, CreateTime: timestamppb.Now()})
		})
		l.set("backup_target", "", &berthv1.BackupTarget{})
		time.Sleep(200 * 24 * time.Hour)
		l.set("workload_defaults", "lab", &berthv1.WorkloadDefaults{Backup: &berthv1.BackupPolicy{Target: "default", Schedule: "0 2 * * *"}})
		l.expect(t, nil)
		time.Sleep(4 * time.Hour)
		l.expect(t, nil, "lab has been due for a backup for 4 h")
	})
}
