package packs

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/packs/pack"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestNextPhase(t *testing.T) {
	for name, tc := range map[string]struct {
		facts dataFacts
		want  string
	}{
		"new":                       {dataFacts{}, phaseNew},
		"adopted volumes":           {dataFacts{hasVolumes: true}, phaseNew},
		"unfinished installation":   {dataFacts{phase: phaseNew, archive: "a"}, phaseNew},
		"only the archive is there": {dataFacts{archive: "a"}, "are missing"},
		"restart":                   {dataFacts{phase: phaseReady, hasVolumes: true}, phaseReady},
		"lost":                      {dataFacts{phase: phaseReady}, "are missing"},
		"lost, with an old source":  {dataFacts{phase: phaseReady, restoreFrom: "b"}, "are missing"},
		"lost, and told":            {dataFacts{phase: phaseReady, startEmpty: true}, phaseNew},
		"told, with an archive":     {dataFacts{phase: phaseReady, startEmpty: true, archive: "a"}, "backups of the earlier data"},
		"restore":                   {dataFacts{phase: phaseReady, restoreFrom: "b", asksRestore: true}, phaseRestoring},
		"restore over data":         {dataFacts{phase: phaseReady, restoreFrom: "b", asksRestore: true, hasVolumes: true}, "never replaces"},
		"restore and start empty":   {dataFacts{restoreFrom: "b", asksRestore: true, startEmpty: true}, "cannot both"},
		"interrupted restore":       {dataFacts{phase: phaseRestoring, restoreFrom: "b", hasVolumes: true}, phaseRestoring},
		"another backup meanwhile":  {dataFacts{phase: phaseRestoring, restoreFrom: "c", asksRestore: true, hasVolumes: true}, "never replaces"},
		"restore given up":          {dataFacts{phase: phaseRestoring, startEmpty: true, archive: "a", emptyArchive: true}, phaseNew},
		"abandoned restore":         {dataFacts{phase: phaseRestoring}, "are missing"},
	} {
		got, err := tc.facts.nextPhase()
		if err == nil && got != tc.want || err != nil && (!strings.Contains(tc.want, " ") || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, tc.want)
		}
	}
}

// TestOnlyAnOrderStartsEmpty tries every combination of facts after a store has had data.
func TestOnlyAnOrderStartsEmpty(t *testing.T) {
	for _, phase := range []string{phaseReady, phaseRestoring} {
		for bits := range 1 << 5 {
			bit := func(n int) bool { return bits>>n&1 == 1 }
			name := map[bool]string{true: "a"}
			f := dataFacts{phase: phase, hasVolumes: bit(0), asksRestore: bit(1), membersRestore: bit(2), archive: name[bit(3)], restoreFrom: name[bit(4)]}
			if got, err := f.nextPhase(); err == nil && (got == phaseNew || got == phaseReady && !f.hasVolumes) {
				t.Errorf("%+v: got %s", f, got)
			}
		}
	}
}

func TestSelectBackup(t *testing.T) {
	for id, want := range map[string]string{"": "bb", "a": "aa", "d": ""} {
		var all []*berthv1.VolumeBackup
		for name, second := range map[string]int64{"aa": 1, "bb": 3, "cc": 2} {
			all = append(all, &berthv1.VolumeBackup{Id: name, CreateTime: timestamppb.New(time.Unix(second, 0))})
		}
		if got := selectBackup(all, id, nil).GetId(); got != want {
			t.Errorf("%q: got %q, want %q", id, got, want)
		}
	}
}

func TestRestoreSkipsUnusedVolumes(t *testing.T) {
	for _, tc := range []struct{ id, used, want string }{{"", "v1", "full"}, {"empty", "v1", "empty"}, {"", "", "empty"}, {"", "other", "empty"}} {
		all := []*berthv1.VolumeBackup{
			{Id: "full", VolumeId: "v1", CreateTime: timestamppb.New(time.Unix(1, 0))}, {Id: "empty", VolumeId: "v2", CreateTime: timestamppb.New(time.Unix(2, 0))},
		}
		if got := selectBackup(all, tc.id, splitList(tc.used)).GetId(); got != tc.want {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
}

func TestNamesakeBackup(t *testing.T) {
	for name, tc := range map[string]struct{ volume, id, used, want string }{
		"a namesake":            {"db-data-0", "v1", "", "old"},
		"the newest has served": {"db-data-0", "v1", "v2", ""},
		"the same volume":       {"db-data-0", "v2", "", ""},
		"another member":        {"db-data-1", "v1", "", ""},
		"a backup without IDs":  {"db-data-0", "", "", ""},
	} {
		all := []*berthv1.VolumeBackup{{Id: "old", Volume: tc.volume, VolumeId: tc.id}, {Id: "new", Volume: "db-data-0", VolumeId: "v2"}}
		if got := namesakeBackup(all, all[1], splitList(tc.used)).GetId(); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestStart(t *testing.T) {
	start := func(s storeState, f dataFacts) (storeState, error) {
		f.name, f.phase, f.emptyArchive = "db", cmp.Or(s.dataPhase(), f.phase), s.EmptyArchive
		return s.start(f, 3)
	}
	for _, phase := range []string{phaseNew, phaseRestoring, phaseImporting} {
		partly := storeState{Phase: phase, Members: "1"}
		if _, err := start(partly, dataFacts{restoreFrom: "other"}); err == nil {
			t.Errorf("%s: a store started without volumes after a member had been ready", phase)
		}
		if got, err := start(partly, dataFacts{hasVolumes: true}); got != partly || err != nil {
			t.Errorf("%s: got %+v and %v", phase, got, err)
		}
	}
	if got, _ := start(storeState{}, dataFacts{phase: phaseReady, hasVolumes: true}); got != (storeState{Phase: phaseReady, Members: "0,1,2"}) {
		t.Errorf("data of an older version: got %+v", got)
	}
	if got, _ := start(storeState{Phase: phaseExporting, Members: "0"}, dataFacts{hasVolumes: true}); got.Phase != phaseReady {
		t.Errorf("interrupted export: got %+v", got)
	}
	// Only an archive that the restore has created may stay when the restore is given up.
	for archive, allowed := range map[string]bool{"": true, "db-backups-0": false} {
		restoring, _ := start(storeState{Phase: phaseReady, Members: "0"}, dataFacts{restoreFrom: "other", asksRestore: true, archive: archive})
		if restoring.Phase != phaseRestoring || restoring.Members != "" || restoring.Restore == "" {
			t.Errorf("restore: got %+v", restoring)
		}
		if _, err := start(restoring, dataFacts{startEmpty: true, hasVolumes: true, archive: "db-backups-0"}); (err == nil) != allowed {
			t.Errorf("archive %q: got %v", archive, err)
		}
	}
}

func TestChangeFormat(t *testing.T) {
	importing, err := storeState{Phase: phaseReady, Members: "0,1,2"}.changeFormat(17, false, 3)
	if err != nil || importing.Phase != phaseImporting || importing.Members != "" || !strings.HasPrefix(importing.Import, "17.") {
		t.Fatalf("got %+v and %v", importing, err)
	}
	used := importing.observe([]uint32{2}, nil, 3)
	for name, tc := range map[string]struct {
		from   storeState
		format uint32
		revert bool
		want   string
	}{
		"failed import":   {importing, 0, false, ""},
		"one member used": {used, 0, false, "would be lost"},
		"with consent":    {used, 0, true, ""},
		"installed so":    {storeState{Phase: phaseReady, Format: 17}, 0, true, "no earlier data"},
		"another format":  {used, 16, true, "no earlier data"},
		"twice":           {used, 18, false, "all members"},
	} {
		got, err := tc.from.changeFormat(tc.format, tc.revert, 3)
		if tc.want != "" && (err == nil || !strings.Contains(err.Error(), tc.want)) ||
			tc.want == "" && (err != nil || got != storeState{Phase: phaseReady, Members: "0,1,2", Import: importing.Import}) {
			t.Errorf("%s: got %+v and %v", name, got, err)
		}
	}
}

func TestDropRefusedEntries(t *testing.T) {
	p, err := pack.Builtin("postgresql")
	if err != nil {
		t.Fatal(err)
	}
	in := pack.Input{Stored: map[string]string{"replicas": "3", "parameters": `{"max_connections":"20","recovery_min_apply_delay":"1h","wal_keep_size":"32768kB"}`}}
	dropped := dropRefusedEntries(p, in)
	if got := strings.Join(dropped, " "); got != "parameters.max_connections parameters.recovery_min_apply_delay" || in.Stored["parameters"] != `{"wal_keep_size":"32768kB"}` {
		t.Errorf("dropped %s, and kept %v", got, in.Stored)
	}
	in = pack.Input{Stored: map[string]string{"parameters": `{"work_mem":"8MB"}`}, Values: map[string]string{"replicas": "2"}}
	if dropped := dropRefusedEntries(p, in); len(dropped) > 0 {
		t.Errorf("another variable's error dropped %v", dropped)
	}
}
