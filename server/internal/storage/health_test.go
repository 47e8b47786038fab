package storage

import (
	"slices"
	"strings"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// shownProblems returns the summaries of the problems that add finds, and the checks whose outcome is unknown.
func shownProblems(leading time.Duration, add func(*feature.Report)) string {
	r := &feature.Report{View: state.New().View(), Now: time.Now(), Leading: leading}
	add(r)
	var lines []string
	for _, p := range r.Problems {
		switch {
		case p.Settling:
			lines = append(lines, p.Check+"?")
		case p.Critical:
			lines = append(lines, p.Summary+"!")
		default:
			lines = append(lines, p.Summary)
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, ", ")
}

func TestSharedPoolCapacity(t *testing.T) {
	const day = 24 * time.Hour
	pool := func(usedMiB uint64, problem string, fullIn time.Duration) volumes.Forecast {
		return volumes.Forecast{PoolUsage: &berthv1.PoolUsage{Name: "nas", CapacityMib: 1000, UsedMib: usedMiB, Problem: problem}, Measured: usedMiB > 0, FullIn: fullIn}
	}
	for want, f := range map[string]volumes.Forecast{
		"":                             pool(500, "", 30*day),
		"filling?, full?":              pool(0, "", 0),
		"full?":                        pool(870, "", 0),
		"is 91% full":                  pool(910, "", 0),
		"will be full in about 3 days": pool(500, "", 3*day),
		"is 96% full!, will be full in about 5 h!":       pool(960, "", 5*time.Hour),
		"degraded?, is 96% full!, is unusable on a node": pool(960, "n2: not mounted", 0),
	} {
		if got := shownProblems(day, func(r *feature.Report) { addPool(r, f) }); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// Not every shared filesystem enforces a volume's size.
func TestSharedVolumeSize(t *testing.T) {
	v := &berthv1.Volume{Namespace: "shop", Name: "media", Status: berthv1.Volume_ready, Spec: &berthv1.VolumeSpec{Shared: true}, State: &berthv1.VolumeState{SizeMib: 100}}
	for _, c := range []struct {
		usedMiB uint64
		leading time.Duration
		want    string
	}{{100, time.Minute, ""}, {101, time.Minute, "holds more than its size"}, {0, time.Minute, "size?"}, {0, time.Hour, ""}} {
		if got := shownProblems(c.leading, func(r *feature.Report) { addVolume(r, v, c.usedMiB) }); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestFullVolume(t *testing.T) {
	for _, c := range []struct {
		writers             int
		usedMiB, mountedMiB uint64
		leading             time.Duration
		want                string
	}{
		{1, 78, 80, time.Hour, "is 97% full"}, {1, 60, 80, time.Hour, ""},
		{0, 78, 80, time.Hour, ""}, // no longer in use
		{1, 100, 0, time.Hour, ""}, // a disk whose blocks are all allocated
		{1, 0, 0, time.Minute, "full?"}, {1, 0, 0, time.Hour, ""},
	} {
		v := &berthv1.Volume{Name: "data", State: &berthv1.VolumeState{SizeMib: 100, Writers: make([]*berthv1.VolumeWriter, c.writers)}}
		usage := volumes.Usage{UsedMiB: c.usedMiB, FilesystemMiB: c.mountedMiB}
		if got := shownProblems(c.leading, func(r *feature.Report) { addFullVolume(r, v, usage) }); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
