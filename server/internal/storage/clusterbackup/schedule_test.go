package clusterbackup

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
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
