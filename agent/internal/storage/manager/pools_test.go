package manager

import (
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestUnreachablePoolReportsItsFence(t *testing.T) {
	m := New(Config{DataDir: t.TempDir(), Storage: map[string]string{"shared": t.TempDir()}, Log: slog.New(slog.DiscardHandler), OnChange: func() {}})
	<-m.startProbe("shared") // the directory has no marker, like a missing mount
	if p := m.Pools()[1]; p.GetName() != "shared" || p.GetProblem() == "" || !p.GetFences() {
		t.Errorf("got %v, want a problem and a fence", p)
	}
}

func TestPoolSurvivesOneSlowProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(Config{DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler), OnChange: func() {}})
		<-m.startProbe(localPool)
		for _, c := range []struct {
			hang time.Duration
			want string
		}{{probeTimeout + time.Second, ""}, {2*probeTimeout + time.Second, notResponding(localPool).Error()}} {
			var wg sync.WaitGroup
			wg.Go(func() { _ = m.do(t.Context(), "probe/"+localPool, func() error { time.Sleep(c.hang); return nil }) })
			synctest.Wait()
			<-m.startProbe(localPool)
			if got := m.Pools()[0].GetProblem(); got != c.want {
				t.Errorf("after a hang of %s, the problem is %q, want %q", c.hang, got, c.want)
			}
			wg.Wait()
		}
	})
}
