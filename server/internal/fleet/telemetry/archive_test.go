package telemetry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/boltfile"
)

var n1 = &berthv1.Node{Id: "n1"}

func clusterA() string { return "a" }

// archived returns a store with a temporary archive.
func archived(t testing.TB) *Store {
	s := New()
	if err := s.ensureArchive("", Config{ClusterID: clusterA}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.setArchive(nil) })
	return s
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// minuteOf is a report in which n1, and instance 0 of web, have used some CPU for a minute.
func minuteOf(cpu uint32) *berthv1.UsageReport {
	return &berthv1.UsageReport{
		NodeId: "n1", Period: durationpb.New(time.Minute), Node: &berthv1.NodeSample{CpuMilli: cpu},
		Allocs: []*berthv1.AllocSample{{AllocId: id(0), CpuMilli: cpu, MemoryMib: 10, GpuPercent: new(uint32(40))}},
	}
}

// direct calls a store without a connection.
type direct struct{ *Store }

func (d direct) ReadUsageSteps(ctx context.Context, q *berthv1.ReadUsageStepsRequest, _ ...grpc.CallOption) (*berthv1.ReadUsageStepsResponse, error) {
	return PeerService{Store: d.Store}.ReadUsageSteps(ctx, q)
}

// stored returns the steps and the bytes of each tier, and checks the latter against the archive's own count.
func stored(t *testing.T, s *Store) (steps [len(tiers)]int, sizes [len(tiers)]uint64) {
	s.archive.view(func(tx *bbolt.Tx) {
		for i := range tiers {
			scan(tx, []byte{byte(i)}, func(key, _ []byte) bool { steps[i]++; sizes[i] += sizeOf(key); return true })
			if counted := tx.Bucket([]byte{byte(i)}).Sequence(); counted != sizes[i] {
				t.Errorf("tier %d has %d bytes, and counts %d", i, sizes[i], counted)
			}
		}
	})
	return steps, sizes
}

func TestYearAtFallingResolution(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, view := archived(t), testView()
		start := time.Now()
		cpuAt := func(at time.Time) uint32 { return 100 + uint32(at.Sub(start)/day) }
		for range 420 * 6 { // one minute in every four hours
			time.Sleep(4 * time.Hour)
			s.Record(view, time.Now(), minuteOf(cpuAt(time.Now().Add(-time.Minute))))
			if err := s.save(time.Now()); err != nil {
				t.Fatal(err)
			}
		}
		s.reset() // as after an election
		for window, want := range map[time.Duration]struct {
			step   time.Duration
			points int
		}{time.Hour: {time.Minute, 1}, 7 * day: {30 * time.Minute, 42}, 30 * day: {4 * time.Hour, 180}, 365 * day: {day, 365}} {
			for _, h := range []*berthv1.UsageHistory{must(s.JobHistory(web, time.Now(), window)), must(s.NodeHistory(n1, time.Now(), window))} {
				if points := h.GetUsage()[0].GetPoints(); h.GetStep().AsDuration() != want.step || len(points) != want.points {
					t.Fatalf("%s: %d points of %s, want %v", window, len(points), h.GetStep().AsDuration(), want)
				}
				for _, p := range h.GetUsage()[0].GetPoints() {
					if p.GetCpuMilli() != float64(cpuAt(p.GetTime().AsTime())) {
						t.Fatalf("%s: %v", window, p)
					}
				}
			}
		}
		if steps, _ := stored(t, s); steps != [...]int{2, 2 * 48, 2 * 210, 2 * 400} {
			t.Errorf("the tiers keep %v steps", steps)
		}
		for _, days := range []int{2, 20, 200} {
			used := must(s.UsedBetween(time.Now().Add(-time.Duration(days)*day), time.Now().Add(-day)))
			if want := float64(days-1) * 6 * 60; len(used) != 1 || used[0].Group != (Group{"a", "web", "g"}) || used[0].JobCreated != 1 ||
				used[0].InstanceSeconds != want || used[0].MemoryMiBSeconds != 10*want || used[0].GPUPercentSeconds != 40*used[0].GPUSeconds {
				t.Errorf("%d days: %+v, want %v s", days, used, want)
			}
		}
	})
}

// Many series also need several pages to be copied.
func TestSizeLimitAndPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, copied, view := archived(t), archived(t), testView()
		s.archive.tierBytes = 600 << 10
		for range 4 {
			time.Sleep(time.Minute)
			for n := range 5000 {
				s.Record(view, time.Now(), &berthv1.UsageReport{NodeId: id(n), Period: durationpb.New(time.Minute), Node: &berthv1.NodeSample{CpuMilli: 5}})
			}
			if err := s.save(time.Now()); err != nil {
				t.Fatal(err)
			}
		}
		steps, sizes := stored(t, s)
		if points := must(s.NodeHistory(&berthv1.Node{Id: id(0)}, time.Now(), time.Hour)).GetUsage()[0].GetPoints(); sizes[0] > s.archive.tierBytes ||
			len(points) != 1 || time.Since(points[0].GetTime().AsTime()) != time.Minute {
			t.Errorf("the first tier has %d bytes, and the points %v", sizes[0], points)
		}
		if page := must(direct{s}.ReadUsageSteps(t.Context(), nil)); len(page.GetNextKey()) == 0 {
			t.Error("one page holds everything")
		}
		if err := copied.Pull(t.Context(), "s", direct{s}); err != nil {
			t.Fatal(err)
		}
		if got, _ := stored(t, copied); got != steps {
			t.Errorf("the copy has %v steps of %v", got, steps)
		}
	})
}

// Whatever the order of elections and copies, servers converge, count nothing twice, and lose only what a new leader had not copied.
func TestServersConverge(t *testing.T) {
	for seed := range uint64(5) {
		synctest.Test(t, func(t *testing.T) {
			random, view, start := rand.New(rand.NewPCG(seed, 0)), testView(), time.Now()
			servers, leader, elections := []*Store{archived(t), archived(t), archived(t)}, 0, 0
			pull := func(to, from int) {
				if to != from {
					if err := servers[to].Pull(t.Context(), fmt.Sprint(from), direct{servers[from]}); err != nil {
						t.Fatal(err)
					}
				}
			}
			const minutes = 120
			for range minutes {
				time.Sleep(time.Minute)
				servers[leader].Record(view, time.Now(), minuteOf(100))
				servers[leader].save(time.Now())
				if random.IntN(15) == 0 { // the leader crashes before it is copied, and the lagging server catches up
					servers[leader].reset()
					next, other := (leader+1)%3, (leader+2)%3
					if random.IntN(2) == 0 {
						next, other = other, next
					}
					pull(next, other)
					pull(other, next)
					if leader, elections = next, elections+1; random.IntN(2) == 0 {
						continue
					}
				}
				pull((leader+1+random.IntN(2))%3, leader)
			}
			servers = append(servers, archived(t))
			for range 2 {
				for i := range 16 {
					pull(i/4, i%4)
				}
			}
			for _, window := range []time.Duration{time.Hour, day, MaxWindow} {
				for _, s := range servers[1:] {
					if a, b := must(s.JobHistory(web, time.Now(), window)), must(servers[0].JobHistory(web, time.Now(), window)); !proto.Equal(a, b) {
						t.Fatalf("seed %d, window %s: %v differs from %v", seed, window, a, b)
					}
				}
			}
			if got := int(must(servers[3].UsedBetween(start.Add(-100*day), time.Now()))[0].InstanceSeconds / 60); got > minutes || got < minutes-2*elections {
				t.Errorf("seed %d: %d minutes of %d after %d elections", seed, got, minutes, elections)
			}
		})
	}
}

func TestRestartAndDamagedFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, peer := t.TempDir(), archived(t)
		peer.Record(testView(), time.Now(), minuteOf(100))
		peer.save(time.Now())
		run := func(peers ...*Store) (points int, firstErr error) {
			s, done := New(), make(chan struct{})
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				defer close(done)
				s.Run(ctx, Config{DataDir: dir, ClusterID: clusterA, Log: slog.New(slog.DiscardHandler)})
			}()
			defer func() { cancel(); <-done }()
			synctest.Wait()
			firstErr = s.ArchiveError()
			time.Sleep(saveInterval + time.Second)
			if len(s.Behind()) == 0 {
				t.Error("the opened archive requests no pull")
			}
			for _, p := range peers {
				if err := s.Pull(ctx, "peer", direct{p}); err != nil {
					t.Error(err)
				}
			}
			if err := s.ArchiveError(); err != nil {
				t.Error(err)
			}
			return len(must(s.NodeHistory(n1, time.Now(), time.Hour)).GetUsage()[0].GetPoints()), firstErr
		}
		run(peer)
		if points, err := run(); points != 1 || err != nil {
			t.Errorf("after a restart: %d points, %v", points, err)
		}
		path := filepath.Join(dir, "usage.db")
		for name, damage := range map[string]func([]byte) []byte{
			"header":    func(b []byte) []byte { return make([]byte, len(b)) },
			"pages":     func(b []byte) []byte { clear(b[2*os.Getpagesize():]); return b },
			"truncated": func(b []byte) []byte { return b[:os.Getpagesize()+100] },
		} {
			os.WriteFile(path, damage(must(os.ReadFile(path))), 0o600)
			if points, err := run(peer); points != 1 || !errors.Is(err, boltfile.ErrDamaged) {
				t.Errorf("%s: %d points, %v", name, points, err)
			}
		}
	})
}

// bbolt keeps a lock when it panics on these files, so Run must not wait for it to close them.
func TestDamageWhileRunning(t *testing.T) {
	for _, pages := range []int{0, 2} {
		for finder, find := range map[string]func(*Store){
			"save":  func(s *Store) { s.Record(testView(), time.Now(), minuteOf(100)) },
			"chart": func(s *Store) { _, _ = s.NodeHistory(n1, time.Now(), time.Hour) },
		} {
			synctest.Test(t, func(t *testing.T) {
				s, dir := New(), t.TempDir()
				s.Record(testView(), time.Now(), minuteOf(100))
				go s.Run(t.Context(), Config{DataDir: dir, ClusterID: clusterA, Log: slog.New(slog.DiscardHandler)})
				synctest.Wait()
				path := filepath.Join(dir, "usage.db")
				if err := os.Truncate(path, int64(pages*os.Getpagesize())); err != nil {
					t.Fatal(err)
				}
				find(s)
				time.Sleep(2*saveInterval + time.Second)
				_, renameErr := os.Stat(path + ".damaged")
				_, readErr := s.NodeHistory(n1, time.Now(), time.Hour)
				if err := errors.Join(renameErr, readErr, s.ArchiveError()); err != nil {
					t.Errorf("%d pages left, found by a %s: %v", pages, finder, err)
				}
			})
		}
	}
}

// After the restore of another cluster's snapshot, its jobs must not inherit this cluster's measurements.
func TestArchiveOfAnotherCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		var cluster atomic.Value
		start := func(id string) (*Store, func()) {
			cluster.Store(id)
			s, done := New(), make(chan struct{})
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				defer close(done)
				s.Run(ctx, Config{
					DataDir: dir, ClusterID: func() string { return cluster.Load().(string) }, Log: slog.New(slog.DiscardHandler),
				})
			}()
			synctest.Wait()
			return s, func() { cancel(); <-done }
		}
		measure := func(s *Store) {
			s.Record(testView(), time.Now(), minuteOf(100))
			time.Sleep(saveInterval + time.Second)
		}
		expect := func(when string, s *Store, want bool) {
			t.Helper()
			used, served := must(s.UsedBetween(time.Now().Add(-time.Hour), time.Now())), must(direct{s}.ReadUsageSteps(t.Context(), nil)).GetSteps()
			if len(used) > 0 != want || len(served) > 0 != want || s.ArchiveError() != nil {
				t.Errorf("%s: reports %v, serves %d steps, error %v", when, used, len(served), s.ArchiveError())
			}
		}
		s, stop := start("a")
		measure(s)
		stop()
		s, stop = start("")
		expect("before the state is loaded", s, true)
		cluster.Store("a")
		expect("in the same cluster", s, true)
		cluster.Store("b")
		expect("right after the restore", s, false)
		if err := s.Pull(t.Context(), "peer", direct{archived(t)}); !errors.Is(err, errNotOpen) {
			t.Errorf("a pull into another cluster's file: %v", err)
		}
		time.Sleep(saveInterval + time.Second)
		expect("in the new file", s, false)
		if _, err := os.Stat(filepath.Join(dir, "usage.db.previous")); err != nil {
			t.Error(err)
		}
		measure(s)
		expect("after a new measurement", s, true)
		stop()
		s, stop = start("c")
		defer stop()
		expect("after a start in a third cluster", s, false)
	})
}

func TestUsedStorage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, start := archived(t), time.Now()
		v := &berthv1.Volume{Namespace: "a", Name: "web", CreateRevision: 7}
		for minute := range 11 { // the last minutes stay unsaved
			if s.RecordVolume(v, time.Now(), 100); minute == 6 {
				s.save(time.Now())
			}
			time.Sleep(time.Minute)
			s.prune(time.Now())
		}
		want := Used{Group: Group{Namespace: "a", Job: "web"}, Volume: true, JobCreated: 7, StorageMiBSeconds: 100 * 600}
		if used := must(s.UsedBetween(start, time.Now())); len(used) != 1 || used[0] != want {
			t.Errorf("got %+v, want %+v", used, want)
		}
		s.save(time.Now())
		time.Sleep(time.Hour)
		s.prune(time.Now())
		if used := must(s.UsedBetween(start, time.Now())); len(s.volumes) > 0 || len(used) != 1 || used[0] != want {
			t.Errorf("after its deletion: %+v, and %d volumes in memory", used, len(s.volumes))
		}
	})
}
