package journal

import (
	"bytes"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var epoch = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

func open(t *testing.T, cfg Config) *Journal {
	if cfg.Log = slog.New(slog.DiscardHandler); cfg.Path == "" {
		cfg.Path = filepath.Join(t.TempDir(), "history.db")
	}
	j := Open(cfg)
	t.Cleanup(j.Close)
	return j
}

// entryAt returns an entry with one record of each of the streams.
func entryAt(revision uint64, at time.Time, size int, streams ...Stream) Entry {
	e := Entry{ClusterID: "c", Span: Span{revision, revision, at.UnixNano(), at.UnixNano()}}
	for _, s := range streams {
		e.Records = append(e.Records, Record{s, ID{Revision: revision}, at.UnixNano(), bytes.Repeat([]byte{byte(revision)}, size)})
	}
	return e
}

func mustSync(t *testing.T, j *Journal) {
	t.Helper()
	if err := j.Sync(); err != nil {
		t.Fatal(err)
	}
}

func records(t *testing.T, j *Journal, s Stream) (all []Record) {
	t.Helper()
	err := j.Scan(t.Context(), s, ID{}, func(r Record) bool {
		r.Value = slices.Clone(r.Value)
		all = append(all, r)
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func fill(t *testing.T, j, from *Journal) {
	t.Helper()
	for _, gap := range j.Status().Spans.Gaps() {
		for gap.First <= gap.Last {
			page, err := from.Export(&berthv1.CopyHistoryRequest{First: gap.First, Last: gap.Last, ClusterId: "c"})
			if err == nil && page.GetSpan() == nil {
				break
			}
			if err != nil || j.Import(gap, page) != nil {
				t.Fatal(err, j.Status().Err)
			}
			gap.Last = page.GetSpan().GetFirst() - 1
		}
	}
}

// Each entry is missing on one of three servers, and some are replayed.
func TestServersConverge(t *testing.T) {
	for seed := range suite.Size[uint64](1, 5) {
		rng := rand.New(rand.NewPCG(seed, 1))
		whole, servers := open(t, Config{}), []*Journal{open(t, Config{}), open(t, Config{}), open(t, Config{})}
		const last = 600
		for revision, down := uint64(1), 0; revision <= last; revision++ {
			e := entryAt(revision, epoch.Add(time.Duration(revision)*time.Second), rng.IntN(12<<10), Events, Stream(1+rng.IntN(5)))
			if whole.Append(e); rng.IntN(100) == 0 {
				down = rng.IntN(3)
			}
			for i, j := range servers {
				for range 1 + rng.IntN(2) {
					if i != down || revision == last {
						j.Append(e)
					}
				}
			}
		}
		for _, j := range append(servers, whole) {
			mustSync(t, j)
		}
		for i, j := range servers {
			fill(t, j, servers[(i+1)%3])
			fill(t, j, servers[(i+2)%3])
			if got, want := j.Status().Spans, whole.Status().Spans; !slices.Equal(got, want) || j.meta.Bytes != whole.meta.Bytes {
				t.Errorf("seed %d: server %d covers %v with %v bytes, want %v with %v", seed, i, got, j.meta.Bytes, want, whole.meta.Bytes)
			}
			for s := range streamCount {
				if !reflect.DeepEqual(records(t, j, s), records(t, whole, s)) {
					t.Errorf("seed %d: server %d has other %s", seed, i, bucketNames[s])
				}
			}
		}
	}
}

func TestScanBack(t *testing.T) {
	j := open(t, Config{})
	for revision := uint64(2); revision <= 400; revision += 2 {
		j.Append(entryAt(revision, epoch, 500, Events))
	}
	mustSync(t, j)
	for from, want := range map[ID]int{Last: 200, {Revision: 100}: 50, {Revision: 101}: 50, {Revision: 1}: 0} {
		n := 0
		err := j.ScanBack(t.Context(), Events, from, func(r Record) bool { n++; return r.Revision == uint64(2*(want-n+1)) })
		if err != nil || n != want {
			t.Errorf("from %s: %d records in order, want %d; %v", from, n, want, err)
		}
	}
}

func TestSizeLimit(t *testing.T) {
	j := open(t, Config{MaxSize: MinMaxSize})
	const events = 100
	for revision := uint64(1); revision <= 8000; revision++ {
		e := entryAt(revision, epoch, 2100, Outputs, Specs) // the worst size for pages of 4 KiB
		if revision <= events {
			e = entryAt(revision, epoch, 200, Events)
		}
		if j.Append(e); revision%2000 == 0 {
			mustSync(t, j)
		}
	}
	if info, _ := os.Stat(j.cfg.Path); info.Size() > MinMaxSize || info.Size() < MinMaxSize/2 {
		t.Errorf("the file has %d bytes, and the limit is %d", info.Size(), MinMaxSize)
	}
	if kept := records(t, j, Outputs); kept[0].Revision == events+1 || kept[len(kept)-1].Revision != 8000 {
		t.Errorf("kept the output of the revisions %d to %d", kept[0].Revision, kept[len(kept)-1].Revision)
	}
	if n := len(records(t, j, Events)); n != events || !j.Status().Evicted.IsZero() {
		t.Errorf("a flood of output left %d of %d events", n, events)
	}
	for revision := uint64(8001); revision <= 9000; revision++ {
		j.Append(entryAt(revision, epoch, 10<<10, Events))
	}
	if mustSync(t, j); j.Status().Evicted.IsZero() {
		t.Error("the loss of events is not reported")
	}
}

func TestRetention(t *testing.T) {
	const day = 24 * time.Hour
	j := open(t, Config{})
	for n := range 500 {
		streams := []Stream{Events, Changes, Trace}
		if n%7 == 0 {
			streams = append(streams, Baselines, TraceBaselines)
		}
		j.Append(entryAt(uint64(n+1), epoch.Add(time.Duration(n)*day), 10, streams...))
	}
	mustSync(t, j)
	j.expire(t.Context(), epoch.Add(100*365*day)) // this server's clock is wrong
	// Day 499 is the newest. Usage is kept from the baseline of day 98, which is the last one before day 99.
	for s, want := range map[Stream]uint64{Events: 410, Changes: 99, Baselines: 99, Trace: 407, TraceBaselines: 407} {
		if got := records(t, j, s)[0].Revision; got != want {
			t.Errorf("the oldest of the %s is %d, want %d", bucketNames[s], got, want)
		}
	}
	fresh := open(t, Config{})
	fresh.Append(entryAt(501, epoch.Add(500*day), 10))
	mustSync(t, fresh)
	fill(t, fresh, j)
	if got := fresh.Status().Start(Changes); !got.Equal(epoch.Add(98 * day)) {
		t.Errorf("a new server reports usage from %v", got)
	}
}

// bbolt panics or faults on many damaged files: https://github.com/etcd-io/bbolt/issues/105 and 446.
func TestDamagedFile(t *testing.T) {
	peer := open(t, Config{})
	for revision := uint64(1); revision <= 300; revision++ {
		peer.Append(entryAt(revision, epoch, 300, Events))
	}
	mustSync(t, peer)
	intact, _ := os.ReadFile(peer.cfg.Path)
	intact = intact[:peer.Status().Bytes+4*4096]
	damages := map[string]func([]byte) []byte{
		"text":       func([]byte) []byte { return bytes.Repeat([]byte("text"), 5000) },
		"short":      func(b []byte) []byte { return b[:100] },
		"truncated":  func(b []byte) []byte { return b[:len(b)/2&^4095] },
		"zeroed":     func(b []byte) []byte { clear(b[2*4096:]); return b },
		"zero pages": func(b []byte) []byte { clear(b[12*4096 : 15*4096]); return b },
		"one bit":    func(b []byte) []byte { b[bytes.Index(b, bytes.Repeat([]byte{77}, 300))+9] ^= 1; return b },
	}
	for name, damage := range damages {
		path := filepath.Join(t.TempDir(), "history.db")
		os.WriteFile(path, damage(slices.Clone(intact)), 0o600)
		j := open(t, Config{Path: path})
		_ = j.Scan(t.Context(), Events, ID{}, func(Record) bool { return true })
		if _, err := os.Stat(path + ".damaged"); err != nil || j.Status().Damage == nil || !j.Lost() {
			t.Errorf("%s: the damage was not noticed: %v, %+v", name, err, j.Status())
			continue
		}
		j.Append(entryAt(301, epoch, 10))
		mustSync(t, j)
		if fill(t, j, peer); !reflect.DeepEqual(records(t, j, Events), records(t, peer, Events)) {
			t.Errorf("%s: the copy differs", name)
		}
	}
}

func TestUnwritableFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "absent")
	j := open(t, Config{Path: filepath.Join(dir, "history.db")})
	const tooMany = maxQueued>>20 + 5
	big := entryAt(1, epoch, 1<<20, Specs)
	for revision := uint64(1); revision <= tooMany; revision++ {
		big.Span.First, big.Span.Last = revision, revision
		j.Append(big)
	}
	if j.Sync() == nil || j.Status().Err == nil || j.queuedBytes > maxQueued {
		t.Fatalf("status %+v with %d bytes queued", j.Status(), j.queuedBytes)
	}
	os.Mkdir(dir, 0o700)
	mustSync(t, j)
	j.Append(entryAt(tooMany+1, epoch, 10))
	mustSync(t, j)
	if gaps := j.Status().Spans.Gaps(); len(gaps) != 1 || gaps[0].Last != tooMany || !j.Lost() || j.Status().Err != nil {
		t.Errorf("after the recovery: %+v", j.Status())
	}
}

func TestBaselineLargerThanQueue(t *testing.T) {
	j := open(t, Config{Path: filepath.Join(t.TempDir(), "absent", "history.db")})
	if j.Append(entryAt(1, epoch, maxQueued, Baselines)); j.Lost() || len(j.queue) != 1 {
		t.Error("the baseline was dropped")
	}
}

func TestHistoryOfAnotherCluster(t *testing.T) {
	j := open(t, Config{})
	other := entryAt(1, epoch, 10, Jobs)
	other.ClusterID = "other"
	j.Append(entryAt(1, epoch, 10, Events))
	j.Append(other)
	mustSync(t, j)
	if _, err := os.Stat(j.cfg.Path + ".previous"); err != nil || len(records(t, j, Events)) != 0 || len(records(t, j, Jobs)) != 1 {
		t.Errorf("the histories of two clusters are mixed; %v", err)
	}
	if page, _ := j.Export(&berthv1.CopyHistoryRequest{First: 1, Last: 1, ClusterId: "c"}); page.GetSpan() != nil {
		t.Errorf("exported %v to another cluster", page)
	}
}

func FuzzParseID(f *testing.F) {
	f.Add("4182-0")
	f.Add("-1-4294967296")
	f.Fuzz(func(t *testing.T, text string) {
		if id, ok := ParseID(text); ok {
			if again, _ := ParseID(id.String()); again != id {
				t.Errorf("%q is %v, and then %v", text, id, again)
			}
		}
	})
}

// bbolt keeps a lock when it panics on an empty file.
func TestTruncatedWhileOpen(t *testing.T) {
	j := open(t, Config{})
	if err := os.Truncate(j.cfg.Path, 0); err != nil {
		t.Fatal(err)
	}
	_ = j.write(func() error { return nil }) // only the status reads the file
	j.Append(entryAt(1, epoch, 10, Events))
	mustSync(t, j)
	if len(records(t, j, Events)) != 1 || j.Status().Damage == nil {
		t.Errorf("the file was not replaced: %+v", j.Status())
	}
}

// A server that finds no gap after the signal stops copying.
func TestStatusHasASignalledGap(t *testing.T) {
	j := open(t, Config{})
	err := j.write(func() error {
		err := j.store([]Entry{entryAt(5, epoch, 1)}, nil)
		if len(j.Gapped()) > 0 {
			t.Error("the signal precedes the status")
		}
		return err
	})
	if err != nil || len(j.Gapped()) != 1 || len(j.Status().Spans.Gaps()) != 1 {
		t.Fatalf("%d signals for the spans %v: %v", len(j.Gapped()), j.Status().Spans, err)
	}
	<-j.Gapped()
	j.Append(entryAt(6, epoch, 1))
	if mustSync(t, j); len(j.Gapped()) > 0 {
		t.Error("a known gap is signalled again")
	}
}

func TestExportOmitsATraceBaselineThatExceedsAMessage(t *testing.T) {
	j, e := open(t, Config{}), entryAt(1, epoch, 10, Events)
	e.Records = append(e.Records, entryAt(1, epoch, maxPage, TraceBaselines).Records...)
	j.Append(e)
	mustSync(t, j)
	page, err := j.Export(&berthv1.CopyHistoryRequest{ClusterId: "c", First: 1, Last: 1})
	if got := page.GetRecords(); err != nil || len(got) != 1 || Stream(got[0].GetStream()) != Events {
		t.Errorf("got %d records (%v), want only the event", len(got), err)
	}
}
