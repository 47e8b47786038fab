package backup

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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

// identified is a driver that identifies its task, and adds a state file to copies as qemu does.
type identified struct {
	*mock.Driver
	lineage string
}

func (d identified) DiskLineage(context.Context, string) (string, error) { return d.lineage, nil }

func (d identified) Copy(ctx context.Context, id string, req *drivers.CopyRequest, progress func(done, total uint64)) (*drivers.Copy, error) {
	c, err := d.Driver.Copy(ctx, id, req, progress)
	if err != nil {
		return nil, err
	}
	var state bytes.Buffer
	z := gzip.NewWriter(&state)
	_, err = fmt.Fprintf(z, `{"id": %q}`, d.lineage)
	c.Files = append(c.Files, drivers.DiskFile{File: stateFile, Kind: drivers.FileState})
	return c, errors.Join(err, z.Close(), os.WriteFile(filepath.Join(req.Dir, stateFile), state.Bytes(), 0o600))
}

// namesake is one of several VMs with the name testVM.
type namesake struct {
	*fixture
	driver drivers.Driver
}

// newNamesake starts a VM in the namespace owner, which is "CLUSTER/NAMESPACE_ID".
func newNamesake(t *testing.T, place, owner, lineage string) *namesake {
	f := setUp(t, place)
	namespace := &berthv1.BackupScope{Owner: owner}
	if strings.HasSuffix(owner, "/") {
		namespace.UnrecordedSince = &timestamppb.Timestamp{}
	}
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

func inEachPlace(t *testing.T, test func(t *testing.T, place string)) {
	t.Run("directory", func(t *testing.T) { test(t, t.TempDir()) })
	t.Run("web", func(t *testing.T) { test(t, serve(t, &webdav{})) })
}

func TestNamesakeInheritsNothing(t *testing.T) {
	inEachPlace(t, func(t *testing.T, place string) {
		old := newNamesake(t, place, "c/", "old")
		old.backUp(0)
		lost := old.backUp(0)
		v := newNamesake(t, place, "c/", "new")
		v.wantRefused(v.k, "", problem.NotFound, "berth backup restore -id "+lost.GetId()+" a")
		v.wantSelected(v.operator(), "", lost)

		first, second := v.backUp(1), v.backUp(1)
		if first.GetReason() != "it is the first backup" || len(first.GetRemoved()) > 0 || !slices.Equal(second.GetRemoved(), []string{first.GetId()}) {
			t.Errorf("the new VM's backups: %v, %v", first, second)
		}
		if got := v.content(lost.GetId()); got != "reset\nreset\n" {
			t.Errorf("the old VM's backup has %q", got)
		}
		if next := old.backUp(0); next.GetParent() != lost.GetId() {
			t.Errorf("the old VM builds on %q, want %s", next.GetParent(), lost.GetId())
		}
		v.wantSelected(v.k, "", second)
		v.wantRefused(v.operator(), "", problem.Conflict, second.GetId())
		all, err := v.k.List(t.Context(), "", testVM)
		if own := where(all, isOwn); err != nil || len(all) != 4 || len(own) != 1 || own[0].GetVmId() == lost.GetVmId() {
			t.Errorf("List = %v, %v", all, err)
		}
	})
}

func TestOtherOwners(t *testing.T) {
	inEachPlace(t, func(t *testing.T, place string) {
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
		if own := restored.backUp(1); own.GetParent() != "" || len(own.GetRemoved()) > 0 {
			t.Errorf("the backup in another cluster: %v", own)
		}
	})
}

// asReleased removes the fields from a manifest that feature level 3 does not write.
func asReleased(t *testing.T, place string, b *berthv1.Backup) {
	d := &directory{root: filepath.Join(place, testVM)}
	stored, err := read(t.Context(), d, b.GetId())
	if err != nil {
		t.Fatal(err)
	}
	stored.Owner, stored.VmId = "", ""
	if err := d.amend(t.Context(), stored); err != nil {
		t.Fatal(err)
	}
}

func TestReleasedManifests(t *testing.T) {
	place := t.TempDir()
	v := newNamesake(t, place, "c/", "vm")
	released := v.backUp(0)
	asReleased(t, place, released)

	other := newNamesake(t, place, "c/", "other")
	other.wantRefused(other.k, "", problem.NotFound, released.GetId())
	if b := other.backUp(1); len(b.GetRemoved()) > 0 {
		t.Errorf("a namesake removed %v", b.GetRemoved())
	}
	if ids := newNamesake(t, place, "c/new", "tenant").ids(); len(ids) > 0 {
		t.Errorf("a new namespace lists %v", ids)
	}

	v.wantSelected(v.k, "", released)
	next := v.backUp(0)
	if next.GetParent() != released.GetId() {
		t.Errorf("the next backup builds on %q", next.GetParent())
	}
	other.k.scope.namespace(testVM).UnrecordedSince = timestamppb.Now() // an estimate that is too late
	if !slices.Contains(other.ids(), released.GetId()) {
		t.Errorf("the namespace no longer sees the released backup of its VM")
	}
	if got := v.backUp(1).GetRemoved(); !slices.Equal(got, []string{next.GetId(), released.GetId()}) {
		t.Errorf("removed %v", got)
	}
}

// Without an ID from the driver, only the job distinguishes namesakes.
func TestUnidentifiedVMs(t *testing.T) {
	f := setUp(t, t.TempDir())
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

func TestBackupAfterDamageIsFull(t *testing.T) {
	for name, detect := range map[string]func(v *namesake, path string) error{
		"verify": func(v *namesake, _ string) error {
			_, err := v.k.Verify(v.Context(), "", testVM, "", quiet)
			return err
		},
		"restore": func(v *namesake, _ string) error {
			_, _, done, err := v.k.Layers(v.Context(), "", testVM, "", quiet)
			done()
			return err
		},
		"modification time": func(_ *namesake, path string) error {
			return errors.Join(errMismatch, os.Chtimes(path, time.Time{}, time.Now().Add(time.Hour)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			place := t.TempDir()
			v := newNamesake(t, place, "c/", "vm")
			intact, damaged := v.backUp(0), v.backUp(0)
			v.backUp(0)
			path := filepath.Join(place, testVM, damaged.GetId(), damaged.GetDisks()[0].GetFile())
			content, err := os.ReadFile(path)
			if err = errors.Join(err, os.WriteFile(path, bytes.ToUpper(content), 0o600), os.Chtimes(path, time.Time{}, time.Unix(1, 0))); err != nil {
				t.Fatal(err)
			}
			if err := detect(v, path); !errors.Is(err, errMismatch) {
				t.Fatalf("reading the damaged backup: %v", err)
			}
			next := v.backUp(2)
			if next.GetParent() != "" || !strings.Contains(next.GetReason(), "damaged") || v.content("") != strings.Repeat("reset\n", 4) {
				t.Errorf("the next backup: %v", next)
			}
			all, err := v.k.List(t.Context(), "", testVM)
			if err != nil || len(all) != 4 || all[0].GetId() != intact.GetId() || all[0].GetBroken() != "" || all[1].GetBroken() == "" || all[2].GetBroken() == "" {
				t.Errorf("List = %v, %v, want the intact backup to remain, and two that are broken", all, err)
			}
		})
	}
}
