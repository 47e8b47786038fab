package backup

import (
	"bytes"
	"errors"
	"io"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// damagePacks changes a byte in each large pack of a repository.
func damagePacks(t *testing.T, repository string) {
	t.Helper()
	packs, _ := filepath.Glob(repository + "/data/*/*")
	for _, pack := range packs {
		if data, _ := os.ReadFile(pack); len(data) > 1<<19 {
			data[1000] ^= 1
			must(t, errors.Join(os.Chmod(pack, 0o600), os.WriteFile(pack, data, 0o600)))
		}
	}
}

// repositoriesAt returns the names of a location's repositories, with "!" after a damaged one.
func repositoriesAt(t *testing.T, location string) string {
	t.Helper()
	all, err := Repositories(t.Context(), &berthv1.BackupAccess{
		Target: &berthv1.BackupTarget{Location: location}, Credentials: map[string]string{"password": "p", "access_key": "a", "secret_key": "b"},
	})
	must(t, err)
	var names []string
	for _, r := range all {
		names = append(names, r.GetName()+map[bool]string{true: "!"}[r.GetDamaged()])
	}
	return strings.Join(names, " ")
}

// After a check has found damage, the next backup of unchanged content is complete in itself. Retention
// then empties the damaged repository.
func TestBackupAfterDamage(t *testing.T) {
	suite.Full(t)
	t.Parallel()
	location, ctx, data := t.TempDir(), t.Context(), random(0, 1<<20)
	r := open(t, location, "p")
	first, err := r.SaveVolume(ctx, volume("1", 2), disk(data))
	must(t, err)
	must(t, r.Check(ctx))
	if err := r.Dump(ctx, first.GetId(), "/absent", io.Discard); err == nil || repositoriesAt(t, location) != "default" {
		t.Errorf("a file that the backup never had: %v, and the repositories are %s", err, repositoriesAt(t, location))
	}
	damagePacks(t, location+"/default")
	if err := r.Check(ctx); err == nil || problem.From(err).Field != "repository" || repositoriesAt(t, location) != "default! default.2" {
		t.Fatalf("the check: %v, and the repositories are %s", err, repositoriesAt(t, location))
	}
	_, err = r.SaveVolume(ctx, volume("1", 2), disk(data))
	must(t, err)
	if all, err := r.VolumeBackups(ctx, "data"); err != nil || len(all) != 2 || !all[0].GetDamaged() || all[1].GetDamaged() {
		t.Errorf("the backups: %v, %v", all, err)
	}
	if !bytes.Equal(restoreDisk(t, r, ""), data) {
		t.Error("the backup after the damage differs")
	}
	_, err = r.SaveVolume(ctx, volume("1", 2), disk(data))
	if must(t, err); repositoriesAt(t, location) != "default.2" {
		t.Errorf("after retention, the repositories are %s", repositoriesAt(t, location))
	}
}

// A backup that fails because of a damaged index lets the next one succeed.
func TestDamagedIndex(t *testing.T) {
	suite.Full(t)
	t.Parallel()
	location, data := t.TempDir(), random(0, 1<<20)
	_, err := open(t, location, "p").SaveVolume(t.Context(), volume("1", 0), disk(data))
	must(t, err)
	files, _ := filepath.Glob(location + "/default/index/*")
	must(t, errors.Join(os.Chmod(files[0], 0o600), os.WriteFile(files[0], random(1, 500), 0o600)))
	r := open(t, location, "p")
	if _, err := r.SaveVolume(t.Context(), volume("1", 0), disk(data)); err == nil || problem.From(err).Field != "repository" {
		t.Fatalf("the backup with a damaged index: %v", err)
	}
	_, err = r.SaveVolume(t.Context(), volume("1", 0), disk(data))
	if must(t, err); !bytes.Equal(restoreDisk(t, r, ""), data) {
		t.Error("the next backup differs")
	}
}

func TestBrokenChain(t *testing.T) {
	link := func(second int64, name, parent string) Snapshot {
		return Snapshot{Time: time.Unix(second, 0), Labels: Labels{labelID: "1", labelLink: name, labelParent: parent}}
	}
	for name, c := range map[string]struct {
		all  []Snapshot
		want bool
	}{
		"whole":         {[]Snapshot{link(1, "a", ""), link(2, "b", "a")}, false},
		"being expired": {[]Snapshot{link(3, "c", ""), link(2, "b", "a")}, false},
		"no full one":   {[]Snapshot{link(2, "b", "a"), link(3, "c", "b")}, true},
	} {
		if _, broken := brokenChain(c.all); broken != c.want {
			t.Errorf("%s: got %v", name, broken)
		}
	}
}

func TestListS3(t *testing.T) {
	backend := s3mem.New()
	server := httptest.NewServer(gofakes3.New(backend).Server())
	defer server.Close()
	if got := repositoriesAt(t, "s3:"+server.URL+"/bucket"); got != "" {
		t.Errorf("without a bucket: %s", got)
	}
	must(t, backend.CreateBucket("bucket"))
	for _, key := range []string{"top/config", "p/a/config", "p/a/snapshots/1", "p/a.2/config", "p/b/config", "p/b.2/keys/1", "p/unrelated/file", "p/file"} {
		_, err := backend.PutObject("bucket", key, nil, strings.NewReader("x"), 1, nil)
		must(t, err)
	}
	for location, want := range map[string]string{"/bucket": "top", "/bucket/p/": "a! a.2 b"} {
		if got := repositoriesAt(t, "s3:"+server.URL+location); got != want {
			t.Errorf("%s: got %q, want %q", location, got, want)
		}
	}
}
