package ceph

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/storage/hostdisk"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestPlacementGroupDecisions(t *testing.T) {
	for _, tc := range []struct {
		state         string
		acting        []int
		grow, without bool // from two copies; without OSD 7
	}{
		{"active+clean", []int{1, 2}, true, true},
		{"active+clean+scrubbing+deep", []int{1, 7}, true, false},
		{"active+clean", []int{1}, false, true}, // the statistics predate the last change of the size
		{"active+undersized+degraded", []int{1}, false, true},
		{"stale+active+clean", []int{1, 2}, false, false},
		{"active+recovery_unfound+degraded", []int{1, 2}, false, false},
		{"active+remapped+backfilling", []int{1, 2}, false, false},
		{"undersized+degraded+peered", []int{1}, false, false},
		{"unknown", nil, false, false},
	} {
		groups := []placementGroup{{"active+clean", []int{1, 2}}, {tc.state, tc.acting}}
		if grow, without := mayGrow(groups, 2), servesWithout(groups, 7); grow != tc.grow || without != tc.without {
			t.Errorf("%s on %v: mayGrow = %t, servesWithout = %t", tc.state, tc.acting, grow, without)
		}
	}
	if mayGrow(nil, 1) || servesWithout(nil, 7) {
		t.Error("missing statistics count as evidence")
	}
}

func TestHealth(t *testing.T) {
	for _, tc := range []struct {
		checks, state string
		serving       bool
		problems      []string
	}{
		{``, "active+clean", true, nil},
		{`"OSD_DOWN": {"summary": {"message": "1 osds down"}}, "NEW": {"summary": {"message": "news"}}, "MUTED": {"muted": true}`, "active+degraded", true,
			[]string{"news (NEW)", "a disk is down (OSD_DOWN)"}},
		{`"POOL_FULL": {"muted": true}`, "active+clean", false, nil},
		{``, "peering", false, nil},
		{``, "stale+active+clean", false, nil},
	} {
		var s clusterState
		if err := json.Unmarshal([]byte(`{"health": {"checks": {`+tc.checks+`}}, "pgmap": {"pgs_by_state": [{"state_name": "`+tc.state+`"}]}}`), &s); err != nil {
			t.Fatal(err)
		}
		if s.serving() != tc.serving || !slices.Equal(s.problems(nil), tc.problems) {
			t.Errorf("%s, %s: serving %t, problems %q", tc.checks, tc.state, s.serving(), s.problems(nil))
		}
	}
}

// newHost returns a host whose programs exist if installed is set, but do nothing.
func newHost(t *testing.T, installed bool) *Host {
	bin := t.TempDir()
	for _, program := range Programs {
		if installed && program == "monmaptool" {
			os.Symlink("/bin/true", filepath.Join(bin, program))
		} else if installed {
			os.Symlink("/bin/false", filepath.Join(bin, program))
		}
	}
	t.Setenv("PATH", bin)
	return New(t.TempDir(), hostdisk.Finder{Dir: t.TempDir()}, slog.New(slog.DiscardHandler))
}

func configure(t *testing.T, h *Host, fsid string, monitors ...string) error {
	m := &berthv1.CephMember{Fsid: fsid, Host: "h1", Monitors: monitors, Monitor: true, OsdMemoryMib: 1000}
	_, err := h.Serve(t.Context(), &berthv1.CephOrder{Fsid: fsid, Action: &berthv1.CephOrder_Configure{Configure: m}})
	return err
}

func TestUnusedHostIsIdle(t *testing.T) {
	h := newHost(t, false)
	if err := configure(t, h, "a", "192.0.2.1"); err == nil || !strings.Contains(err.Error(), "ceph-mon ceph-mgr ceph-osd") {
		t.Errorf("without Ceph: %v", err)
	}
	for _, task := range []task{taskBuild, taskSupervise} {
		if again, err := h.reconcile(t.Context(), task); again != 0 || err != nil {
			t.Errorf("%s: again after %v, %v", task, again, err)
		}
	}
	if exists(h.dir) || h.ReservedMiB() != 0 {
		t.Error("the host has changed")
	}
}

func TestOrdersGoByClusterID(t *testing.T) {
	h := newHost(t, true)
	if err := configure(t, h, "a"); err != nil || exists(h.dir) {
		t.Fatalf("a check without monitors: %v", err)
	}
	if err := configure(t, h, "a", "192.0.2.1"); err != nil {
		t.Fatal(err)
	}
	o := &osd{UUID: "0b1f6a52-7c1d-4f0e-9d57-3e2a8c4b6d10", Disk: "sdb", Formatted: true}
	if err := h.create("osd/"+o.UUID, o.save); err != nil || h.ReservedMiB() != monitorMiB+1500 {
		t.Fatalf("%v; reserved: %d MiB", err, h.ReservedMiB())
	}
	if err := configure(t, h, "b", "192.0.2.2"); !problem.Is(err, problem.Conflict) {
		t.Errorf("joining a second cluster: %v", err)
	}
	if _, err := h.Serve(t.Context(), &berthv1.CephOrder{Fsid: "b", Action: &berthv1.CephOrder_ReadMember{ReadMember: true}}); err == nil {
		t.Error("another cluster reads the keys")
	}
	destroy := &berthv1.CephOrder_Destroy{Destroy: true}
	h.Serve(t.Context(), &berthv1.CephOrder{Fsid: "b", Action: destroy})
	h.Serve(t.Context(), &berthv1.CephOrder{Fsid: "a", Action: &berthv1.CephOrder_Leave{Leave: true}})
	if osds, _ := h.osds(); len(osds) != 1 {
		t.Fatal("the OSD is gone")
	}
	if _, err := h.Serve(t.Context(), &berthv1.CephOrder{Fsid: "a", Action: destroy}); err != nil || exists(h.dir) {
		t.Errorf("destroying the own cluster: %v", err)
	}
}
