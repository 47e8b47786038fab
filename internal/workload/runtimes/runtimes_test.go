package runtimes

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestEstimate(t *testing.T) {
	const m, h = time.Minute, time.Hour
	kind := func(user, name string, limit time.Duration) Kind {
		return Kind{Namespace: "lab", User: user, Name: name, Limit: limit}
	}
	e := New([]Sample{
		{kind("ann", "train", 4*h), 50 * m}, {kind("ann", "train", 4*h), 60 * m}, {kind("ann", "train", 4*h), 90 * m},
		{kind("ann", "eval", 1*h), 10 * m}, {kind("ann", "eval", 8*h), 10 * m},
		{kind("bob", "sweep", 2*h), 30 * m}, {kind("bob", "sweep", 8*h), 2 * h},
	})
	for name, c := range map[string]struct {
		kind          Kind
		elapsed, want time.Duration
	}{
		"same name and limit":          {kind("ann", "train", 4*h), 0, h},
		"only those that ran longer":   {kind("ann", "train", 4*h), 70 * m, 90 * m},
		"same time whatever the limit": {kind("ann", "eval", 3*h), 0, 10 * m},
		"capped by the limit":          {kind("ann", "eval", 5*m), 0, 5 * m},
		"same part of each limit":      {kind("bob", "sweep", 4*h), 0, h},
		"another name of the user":     {kind("bob", "other", 12*h), 0, 3 * h},
		"another user":                 {kind("eve", "other", 0), 0, 50 * m},
		"outran all, with a limit":     {kind("ann", "train", 4*h), 3 * h, 4 * h},
		"outran all, without a limit":  {kind("ann", "train", 0), 3 * h, 6 * h},
		"another namespace":            {Kind{Namespace: "rival", User: "ann", Name: "train", Limit: 4 * h}, 0, 4 * h},
		"a later namespace":            {Kind{Namespace: "lab", NamespaceID: "2", User: "ann", Name: "train"}, h, 0},
	} {
		if got := e.Estimate(c.kind, c.elapsed); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestKindIgnoresNumbers(t *testing.T) {
	sbatch := &berthv1.Job{Name: "slurm-7", Slurm: &berthv1.SlurmJob{Options: &berthv1.SlurmOptions{Name: "train-3"}}}
	if a, b := KindOf(sbatch, "", ""), KindOf(&berthv1.Job{Name: "train-12"}, "", ""); a != b {
		t.Errorf("%v differs from %v", a, b)
	}
}
