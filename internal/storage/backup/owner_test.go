package backup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func openAs(t *testing.T, location, owner string) *Repository {
	t.Helper()
	r := open(t, location, "p")
	r.scope = &berthv1.BackupScope{Owner: owner}
	return r
}

func TestOwnership(t *testing.T) {
	upgraded := time.Unix(1000, 0)
	adoption := func(owner, adopts string) Snapshot {
		return Snapshot{Labels: Labels{labelKind: kindAdoption, labelOwner: owner, labelAdopts: adopts}}
	}
	all := []Snapshot{
		{ID: "own", Labels: Labels{labelOwner: "c/1"}},
		{ID: "namesake", Time: upgraded, Labels: Labels{labelOwner: "c/0", labelID: "v"}},
		{ID: "cluster", Labels: Labels{labelOwner: "old/1"}},
		{ID: "ancient", Time: upgraded.Add(-time.Second), Labels: Labels{labelID: "gone"}},
		{ID: "released", Time: upgraded},
		{ID: "volume", Labels: Labels{labelID: "v"}},
	}
	for name, c := range map[string]struct {
		scope     *berthv1.BackupScope
		adoptions []Snapshot
		want      string
	}{
		"no scope":            {nil, nil, "own namesake cluster ancient released volume"},
		"deleted namespace":   {&berthv1.BackupScope{}, nil, ""},
		"new namespace":       {&berthv1.BackupScope{Owner: "c/1"}, nil, "own"},
		"upgraded namespace":  {&berthv1.BackupScope{Owner: "c/1", UnrecordedSince: timestamppb.New(upgraded), VolumeIds: []string{"v"}}, nil, "own released volume"},
		"adopted":             {&berthv1.BackupScope{Owner: "c/1"}, []Snapshot{adoption("c/1", "old/1")}, "own cluster"},
		"adopted by namesake": {&berthv1.BackupScope{Owner: "c/1"}, []Snapshot{adoption("c/0", "old/1")}, "own"},
		"adopted unrecorded":  {&berthv1.BackupScope{Owner: "c/1"}, []Snapshot{adoption("c/1", unrecorded)}, "own ancient released volume"},
	} {
		var got []string
		for _, s := range (&Repository{scope: c.scope}).owned(slices.Concat(all, c.adoptions)) {
			got = append(got, s.ID)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: sees %v, want %s", name, got, c.want)
		}
	}
}

func TestFind(t *testing.T) {
	saved := func(id, name, volumeID, parent string, foreign bool) Snapshot {
		return Snapshot{ID: id, Foreign: foreign, Labels: Labels{labelVolume: name, labelID: volumeID, labelLink: id, labelParent: parent}}
	}
	all := []Snapshot{
		saved("released", "db", "1", "", true), saved("upgraded", "db", "1", "released", false), saved("stranger", "db", "2", "", true),
		saved("original", "web", "3", "", false), saved("namesake", "web", "4", "", false),
	}
	for source, want := range map[string]string{
		"db":           "released upgraded",
		"db@released":  "there is no backup",
		"web":          "several volumes",
		"web@original": "original",
	} {
		name, id, _ := strings.Cut(source, "@")
		found, err := new(Repository).findIn(all, name, id)
		if err != nil {
			if !strings.HasPrefix(problem.From(err).Reason, want) {
				t.Errorf("%s: got %v, want %s", source, err, want)
			}
			continue
		}
		var chain []string
		for _, s := range found.chain {
			chain = append(chain, s.ID)
		}
		if got := strings.Join(chain, " "); got != want {
			t.Errorf("%s: got the chain %s, want %s", source, got, want)
		}
	}
}

// A namesake neither restores nor expires a backup, even of a volume with the same ID, until it adopts it.
func TestAdoption(t *testing.T) {
	suite.Full(t)
	t.Parallel()
	location, ctx, v := t.TempDir(), t.Context(), volume("1", 1)
	v.Spec.Encrypted, v.Spec.Iops, v.Spec.Clone = true, 100, "template"
	old, err := openAs(t, location, "c/old").SaveVolume(ctx, v, disk(random(0, 1<<20)))
	must(t, err)
	r := openAs(t, location, "c/new")
	_, err = r.SaveVolume(ctx, v, disk(random(1, 1<<20)))
	must(t, err)
	if _, err := r.Find(ctx, "data", old.GetId()); !problem.Is(err, problem.NotFound) {
		t.Errorf("a namesake's backup: %v", err)
	}
	stored, err := r.Stored(ctx)
	if err != nil || len(stored) != 2 || !stored[0].GetForeign() || stored[0].GetOwner() != "c/old" || stored[1].GetForeign() || !stored[1].GetEncrypted() {
		t.Fatalf("stored: %v, %v", stored, err)
	}
	must(t, r.Adopt(ctx, "c/old"))
	found, err := r.Find(ctx, "data", old.GetId())
	must(t, err)
	if v.Spec.Clone = ""; !proto.Equal(found.GetSettings(), v.GetSpec()) {
		t.Errorf("recorded the settings %v, want %v", found.GetSettings(), v.GetSpec())
	}
}

// A chain and its retention continue after a rename, and both names find all of it.
func TestRename(t *testing.T) {
	suite.Full(t)
	t.Parallel()
	r, v, data := open(t, t.TempDir(), "p"), volume("1", 0), random(0, 1<<20)
	v.Name = "before"
	_, err := r.SaveVolume(t.Context(), v, disk(data))
	must(t, err)
	if all, err := r.VolumeBackups(t.Context(), "data", "1"); err != nil || len(all) != 1 {
		t.Errorf("by ID: %v, %v", all, err)
	}
	v.Name, data[0] = "data", data[0]+1
	b, err := r.SaveVolume(t.Context(), v, disk(data))
	must(t, err)
	if b.GetUploadedBytes() > 2*blockSize || !slices.Equal(restoreDisk(t, r, ""), data) {
		t.Errorf("the backup after the rename added %d bytes, or differs", b.GetUploadedBytes())
	}
}

func TestUnmountedDirectory(t *testing.T) {
	for name, c := range map[string]struct {
		known, present string
		want           string // the repositories, or "" for an error
	}{
		"first use":              {"", "", "default"},
		"empty mount point":      {"default", "", ""},
		"new namespace":          {"shop", "shop", "default"},
		"new namespace, missing": {"shop", "lost+found stray", ""},
		"own is missing":         {"default shop", "shop", ""},
		"started again":          {"shop", "default", "default"},
		"successors":             {"default", "default.10 default.2 default.x default-2", "default.2 default.10"},
	} {
		location := t.TempDir()
		for dir := range strings.FieldsSeq(c.present) {
			must(t, os.MkdirAll(filepath.Join(location, dir, "config"), 0o700))
		}
		r := &Repository{dir: location, namespace: "default", list: listDirectory(location), scope: &berthv1.BackupScope{KnownNamespaces: strings.Fields(c.known)}}
		names, err := r.names(t.Context())
		if strings.Join(names, " ") != c.want || (c.want == "") != problem.Is(err, problem.Unavailable) {
			t.Errorf("%s: got %v, %v; want %q", name, names, err, c.want)
		}
	}
}
