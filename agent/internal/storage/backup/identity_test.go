package backup

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// identified is a driver that identifies its task.
type identified struct {
	*mock.Driver
	lineage string
}

func (d identified) DiskLineage(context.Context, string) (string, error) { return d.lineage, nil }

// namesake is one of several VMs with the name testVM.
type namesake struct {
	*fixture
	driver drivers.Driver
}

// newNamesake starts a VM in the namespace owner, which is "CLUSTER/NAMESPACE_ID".
func newNamesake(t *testing.T, place, owner, lineage string) *namesake {
	namespace := &berthv1.BackupScope{Owner: owner}
	if strings.HasSuffix(owner, "/") {
		namespace.UnrecordedSince = &timestamppb.Timestamp{}
	}
	f := setUp(t, place, namespace)
	server := &berthv1.VMBackupScope{Namespaces: map[string]*berthv1.BackupScope{"default": namespace}}
	f.k = f.k.For(Scope{Server: server, AllocID: "a", Machine: testVM, VM: vmID(lineage)})
	return &namesake{f, identified{f.d, lineage}}
}

func (v *namesake) backUp(keep uint32) *berthv1.Backup {
	v.Helper()
	v.write()
	b, err := v.k.Make(v.Context(), &berthv1.BackupOrder{Request: &berthv1.BackupAllocRequest{Keep: keep}, Machine: testVM}, v.driver, v.task, quiet)
	if err != nil {
		v.Fatalf("Make: %v", err)
	}
	return b
}

// operator returns a Keeper for a caller who may read every namespace and names no allocation.
func (v *namesake) operator() *Keeper {
	return v.k.For(Scope{Server: &berthv1.VMBackupScope{Namespaces: v.k.scope.Server.GetNamespaces(), AllOwners: true}})
}

func (v *namesake) wantSelected(k *Keeper, id string, want *berthv1.Backup) {
	v.Helper()
	if b, err := k.Select(v.Context(), "", testVM, id, false); err != nil || b.GetId() != want.GetId() {
		v.Errorf("Select(%q) = %s, %v, want %s", id, b.GetId(), err, want.GetId())
	}
}

func (v *namesake) wantRefused(k *Keeper, id string, kind problem.Kind, mention string) {
	v.Helper()
	if b, err := k.Select(v.Context(), "", testVM, id, false); !problem.Is(err, kind) || !strings.Contains(err.Error(), mention) {
		v.Errorf("Select(%q) = %s, %v, want %s with %q", id, b.GetId(), err, kind, mention)
	}
}

func TestNamesakeInheritsNothing(t *testing.T) {
	place := t.TempDir()
	old := newNamesake(t, place, "c/", "old")
	old.backUp(0)
	lost := old.backUp(0)
	v := newNamesake(t, place, "c/", "new")
	v.wantRefused(v.k, "", problem.NotFound, "berth backup restore -id "+lost.GetId()+" a")
	v.wantSelected(v.operator(), "", lost)

	first, second := v.backUp(1), v.backUp(1)
	if len(first.GetRemoved()) > 0 || !slices.Equal(second.GetRemoved(), []string{first.GetId()}) {
		t.Errorf("the new VM's backups: %v, %v", first, second)
	}
	if got := v.content(lost.GetId()); got != "reset\nreset\n" {
		t.Errorf("the old VM's backup has %q", got)
	}
	old.backUp(0)
	v.wantSelected(v.k, "", second)
	v.wantRefused(v.operator(), "", problem.Conflict, second.GetId())
	all, err := v.k.List(t.Context(), "", testVM)
	if own := where(all, isOwn); err != nil || len(all) != 4 || len(own) != 1 || own[0].GetVmId() == lost.GetVmId() {
		t.Errorf("List = %v, %v", all, err)
	}
}

func TestOtherOwners(t *testing.T) {
	place := t.TempDir()
	b := newNamesake(t, place, "c/first", "vm").backUp(0)

	tenant := newNamesake(t, place, "c/second", "other")
	tenant.wantRefused(tenant.k, "", problem.NotFound, "has no backups in this location")
	tenant.wantRefused(tenant.k, b.GetId(), problem.NotFound, "has no backups in this location")
	tenant.k.scope.Server.AllOwners = true
	if ids := tenant.ids(); len(ids) > 0 {
		t.Errorf("the allocation of a new namespace lists %v", ids)
	}
	tenant.wantRefused(tenant.operator(), "", problem.NotFound, "-id "+b.GetId())
	tenant.wantSelected(tenant.operator(), b.GetId(), b)

	// A VM that was restored in another cluster has the identity of the original, which may still run.
	restored := newNamesake(t, place, "d/third", "vm")
	restored.wantSelected(restored.operator(), "", b)
	if own := restored.backUp(1); len(own.GetRemoved()) > 0 {
		t.Errorf("the backup in another cluster: %v", own)
	}
}

// Manifests from feature level 3 have neither an owner nor a VM ID.
func TestReleasedManifests(t *testing.T) {
	var state bytes.Buffer
	z := gzip.NewWriter(&state)
	if _, err := fmt.Fprint(z, `{"id": "vm"}`); errors.Join(err, z.Close()) != nil {
		t.Fatal(err)
	}
	place, released := t.TempDir(), &berthv1.Backup{Id: "1", Time: timestamppb.Now()}
	writeReleased(t, place, released, map[string]string{"disk.img": "data", stateFile: state.String()})
	reader := func(owner, lineage string) *namesake {
		v := newNamesake(t, t.TempDir(), owner, lineage)
		v.k = (&Keeper{Places: []string{place}}).For(v.k.scope)
		return v
	}
	other := reader("c/", "other")
	other.wantRefused(other.k, "", problem.NotFound, "-id 1")
	if ids := reader("c/new", "tenant").ids(); len(ids) > 0 {
		t.Errorf("a new namespace lists %v", ids)
	}
	v := reader("c/", "vm")
	v.wantSelected(v.k, "", released)
	v.k.scope.namespace(testVM).UnrecordedSince = timestamppb.New(time.Now().Add(time.Hour)) // an estimate that is too late
	v.wantSelected(v.k, "", released)
}

// Without an ID from the driver, only the job distinguishes namesakes.
func TestUnidentifiedVMs(t *testing.T) {
	f := setUp(t, t.TempDir(), nil)
	for i, c := range []struct {
		jobRevision uint64
		removed     int
	}{{5, 0}, {9, 0}, {9, 1}} {
		order := &berthv1.BackupOrder{Request: &berthv1.BackupAllocRequest{Keep: 1}, Machine: testVM, Job: &berthv1.Job{CreateRevision: c.jobRevision}}
		if b, err := f.k.Make(t.Context(), order, f.d, f.task, quiet); err != nil || len(b.GetRemoved()) != c.removed {
			t.Errorf("backup %d = %v, %v", i, b, err)
		}
	}
}
