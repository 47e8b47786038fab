package clusterbackup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/storage/backup/cluster"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

var midnight = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// backups returns one backup for each letter: c is complete, i incomplete and d damaged.
func backups(kinds string) (all []*berthv1.ClusterBackup) {
	for _, kind := range kinds {
		b := &berthv1.ClusterBackup{Time: timestamppb.New(midnight), Damaged: kind == 'd'}
		if kind == 'i' {
			b.MissingImageFiles = 2
		}
		all = append(all, b)
	}
	return all
}

func TestExpired(t *testing.T) {
	for _, c := range []struct {
		backups    string
		keep, want int
	}{{"c", 1, 0}, {"cccc", 2, 2}, {"ccii", 1, 1}, {"iii", 1, 0}, {"cic", 1, 2}, {"ddc", 2, 0}, {"ddcc", 2, 2}} {
		if got := len(expired(backups(c.backups), c.keep)); got != c.want {
			t.Errorf("of %q with keep = %d, %d expire, want %d", c.backups, c.keep, got, c.want)
		}
	}
}

func TestIsDue(t *testing.T) {
	schedule, err := ParseSchedule(&berthv1.ClusterBackupPolicy{Schedule: "0 3 * * *"})
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		backups     string
		hours, lost int
		want        bool
	}{
		"the first":                 {"", 0, 0, true},
		"before the time":           {"c", 2, 0, false},
		"at the time":               {"c", 3, 0, true},
		"after damage":              {"cd", 0, 0, true},
		"while images are missing":  {"i", 0, 1, false},
		"when images have returned": {"i", 0, 0, true},
	} {
		if got := isDue(backups(c.backups), schedule, midnight.Add(time.Duration(c.hours)*time.Hour), func() int { return c.lost }); got != c.want {
			t.Errorf("%s: isDue = %t", name, got)
		}
	}
}

// A backup whose check or retention has failed is not reported until both have succeeded.
func TestRetryFinishesBackup(t *testing.T) {
	dir, now := t.TempDir(), time.Now().Format(time.RFC3339)
	write := func(name, content string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	write("restic", fmt.Sprintf(`#!/bin/sh
cd %q
echo $2 >>calls
[ $2 = "$(cat failing)" ] && exit 3
echo '[{"id": "old", "time": %[2]q, "tags": ["cluster=c", "revision=1"]}, {"id": "new", "time": %[2]q, "tags": ["cluster=c", "revision=2"]}]'
`, dir, now))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	if err := os.Mkdir(filepath.Join(dir, "_cluster"), 0o700); err != nil {
		t.Fatal(err)
	}
	store := state.New()
	store.Update(1, midnight, func(tx *state.Tx) { tx.SetClusterID("c") })
	at := &target{policy: &berthv1.ClusterBackupPolicy{Schedule: "@yearly", Keep: 1}, spec: &berthv1.BackupTarget{Location: dir}}
	var err error
	if at.Store, err = cluster.Open(at.spec, nil, "passphrase"); err != nil {
		t.Fatal(err)
	}
	status := &berthv1.ClusterBackupStatus{LastBackup: &berthv1.ClusterBackup{Id: "old", Revision: 1}}
	for i, c := range []struct {
		failing, last string
		forgets       bool
	}{{"check", "old", false}, {"forget", "old", true}, {"", "new", true}, {"check", "new", false}} {
		write("failing", c.failing)
		write("calls", "")
		err := new(Service).advance(t.Context(), store.View(), at, status, false)
		calls, _ := os.ReadFile(filepath.Join(dir, "calls"))
		if (err == nil) != (c.last == "new") || status.GetLastBackup().GetId() != c.last || strings.Contains(string(calls), "forget") != c.forgets {
			t.Errorf("attempt %d: got %v and the status %v after the calls %q", i, err, status, calls)
		}
	}
	s := new(Service) // it has no data directory, so its backups fail
	for _, force := range []bool{true, false} {
		if s.advance(t.Context(), store.View(), at, status, force) == nil {
			t.Errorf("a requested backup that has failed counts as done (force is %t)", force)
		}
	}
}
