package manager

import (
	"log/slog"
	"testing"
)

func TestUnreachablePoolReportsItsFence(t *testing.T) {
	m := New(Config{DataDir: t.TempDir(), Storage: map[string]string{"shared": t.TempDir()}, Log: slog.New(slog.DiscardHandler), OnChange: func() {}})
	<-m.startProbe("shared") // the directory has no marker, like a missing mount
	if p := m.Pools()[1]; p.GetName() != "shared" || p.GetProblem() == "" || !p.GetFences() {
		t.Errorf("got %v, want a problem and a fence", p)
	}
}
