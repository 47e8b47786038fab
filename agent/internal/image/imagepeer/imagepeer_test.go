package imagepeer

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fleet is a blob, its origin, and agents that share it over loopback.
type fleet struct {
	t          *testing.T
	data       []byte
	fromOrigin atomic.Int64
}

func newFleet(t *testing.T, size int) *fleet {
	f := &fleet{t: t, data: make([]byte, size)}
	rand.NewChaCha8([32]byte{}).Read(f.data)
	return f
}

func (f *fleet) digest() string { return fmt.Sprintf("sha256:%x", sha256.Sum256(f.data)) }
func (f *fleet) swarm() []byte  { sum := sha256.Sum256([]byte(f.digest())); return sum[:] }

func (f *fleet) origin(_ context.Context, offset int64, to io.Writer) error {
	f.fromOrigin.Add(int64(len(f.data)) - offset)
	_, err := to.Write(f.data[offset:])
	return err
}

func (f *fleet) wantFromOrigin(n int) {
	f.t.Helper()
	if got := f.fromOrigin.Swap(0); got != int64(n) {
		f.t.Errorf("the origin sent %d bytes, want %d", got, n)
	}
}

// host is an agent with its driver's store. It is also its own tracker, which offers peers in order.
type host struct {
	*Node
	f      *fleet
	id     string
	peers  []*host
	stop   func()
	down   bool // the servers are unreachable
	stored atomic.Pointer[[]byte]
}

func (f *fleet) host(id string, peers ...*host) *host {
	h := &host{f: f, id: id, peers: peers}
	h.start(f.t.TempDir(), 0)
	return h
}

func (h *host) start(dir string, limit int64) {
	n, err := Listen(Config{
		Dir: dir, Address: "127.0.0.1:0", UploadLimit: limit, Tracker: h, Log: slog.New(slog.DiscardHandler),
		Node: func() *berthv1.Node { return &berthv1.Node{Id: h.id} }, Store: func(string) drivers.BlobStore { return h },
	})
	if err != nil {
		h.f.t.Fatal(err)
	}
	n.limits = limits{dial: time.Minute, frame: time.Minute, stall: time.Minute, window: time.Hour}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { n.Run(ctx) })
	h.Node, h.stop = n, func() { cancel(); wg.Wait() }
	h.f.t.Cleanup(h.stop)
}

func (h *host) offer(to []byte, expires time.Time) *berthv1.BlobPeer {
	e := h.endpoint()
	return &berthv1.BlobPeer{NodeId: h.id, Address: e.Address, Fingerprint: e.Fingerprint, Ticket: identity.BlobTicket(e.TicketKey, h.f.swarm(), to, expires)}
}

func (h *host) FindPeers(_ context.Context, req *berthv1.FindPeersRequest) (*berthv1.FindPeersResponse, error) {
	if h.down {
		return nil, errors.New("no server")
	}
	resp := &berthv1.FindPeersResponse{Swarm: h.f.swarm(), Rank: 1}
	for _, p := range h.peers {
		if !slices.Contains(req.Skip, p.id) {
			resp.Peers = append(resp.Peers, p.offer(req.Endpoint.Fingerprint, time.Now().Add(time.Hour)))
		}
	}
	return resp, nil
}

func (*host) AnnounceBlobs(context.Context, *berthv1.AnnounceBlobsRequest) error { return nil }

type storedBlob struct {
	*bytes.Reader
	io.Closer
}

func (h *host) OpenBlob(context.Context, string) (drivers.BlobReader, error) {
	if data := h.stored.Load(); data != nil {
		return storedBlob{bytes.NewReader(*data), io.NopCloser(nil)}, nil
	}
	return nil, problem.New(problem.NotFound, "", "no blob")
}

// notifier is a buffer that reports its first write.
type notifier struct {
	bytes.Buffer
	first func()
}

func (n *notifier) Write(p []byte) (int, error) {
	if n.Len() == 0 && n.first != nil {
		defer n.first()
	}
	return n.Buffer.Write(p)
}

func (h *host) fetch(origin func(context.Context, int64, io.Writer) error, onFirstChunk func()) error {
	out := &notifier{first: onFirstChunk}
	release, err := h.Fetcher("default", nil).FetchBlob(h.f.t.Context(), drivers.Blob{Digest: h.f.digest(), Origin: origin}, out)
	defer release()
	if err == nil {
		if !bytes.Equal(out.Bytes(), h.f.data) {
			return errors.New("wrong data")
		}
		h.stored.Store(new(out.Bytes()))
	}
	return err
}

func (h *host) mustFetch() *host {
	h.f.t.Helper()
	if err := h.fetch(h.f.origin, nil); err != nil {
		h.f.t.Errorf("%s: %v", h.id, err)
	}
	return h
}

func (h *host) wantFailure(reason failure) {
	h.f.t.Helper()
	if got := value(h.metrics.failures.WithLabelValues(string(reason))); got != 1 {
		h.f.t.Errorf("%s counted %v peers as %s, want 1", h.id, got, reason)
	}
}

func TestSizesAroundChunks(t *testing.T) {
	for _, size := range []int{1, chunkSize - 1, chunkSize, 2*chunkSize + 1} {
		f := newFleet(t, size)
		f.host("c", f.host("b", f.host("a").mustFetch()).mustFetch()).mustFetch()
		f.wantFromOrigin(size)
	}
}

// partialSeed returns a host that has two chunks, and that continues with the result of resume.
func (f *fleet) partialSeed(wg *sync.WaitGroup, resume <-chan error) *host {
	a, started := f.host("a"), make(chan struct{})
	wg.Go(func() {
		a.fetch(func(ctx context.Context, _ int64, to io.Writer) error {
			to.Write(f.data[:2*chunkSize])
			close(started)
			if err := <-resume; err != nil {
				return err
			}
			return f.origin(ctx, 2*chunkSize, to)
		}, nil)
	})
	<-started
	return a
}

func TestServesWhileDownloading(t *testing.T) {
	f, resume := newFleet(t, 3*chunkSize+5), make(chan error)
	clear(f.data[:chunkSize]) // a hole in the spool
	var wg sync.WaitGroup
	defer wg.Wait()
	b, joined := f.host("b", f.partialSeed(&wg, resume)), make(chan struct{})
	wg.Go(func() {
		if err := b.fetch(f.origin, func() { close(joined) }); err != nil {
			t.Error(err)
		}
	})
	<-joined
	// The origin continues only when the first chunk has passed through two unfinished downloads.
	if err := f.host("c", b).fetch(f.origin, func() { close(resume) }); err != nil {
		t.Error(err)
	}
	f.wantFromOrigin(chunkSize + 5)
}

func TestContinuesAtTheOriginWhenThePeerFails(t *testing.T) {
	for _, rest := range []int{0, chunkSize} {
		f, resume := newFleet(t, 2*chunkSize+rest), make(chan error, 1)
		var wg sync.WaitGroup
		b := f.host("b", f.partialSeed(&wg, resume))
		wg.Go(func() {
			for value(b.metrics.downloaded.WithLabelValues("peer")) < 2*chunkSize && t.Context().Err() == nil {
				time.Sleep(time.Millisecond)
			}
			resume <- errors.New("connection reset")
		})
		b.mustFetch()
		wg.Wait()
		f.wantFromOrigin(rest)
	}
}

func TestSkipsBadPeers(t *testing.T) {
	for name, c := range map[string]struct {
		spoil  func(bad *host)
		reason failure
	}{
		"dead":    {func(bad *host) { bad.stop() }, errUnreachable},
		"deleted": {func(bad *host) { bad.stored.Store(nil) }, errRefused},
		"corrupt": {func(bad *host) { (*bad.stored.Load())[chunkSize+7]++ }, errCorrupt},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 2*chunkSize+1)
			bad := f.host("bad").mustFetch()
			h := f.host("h", bad, f.host("good", bad).mustFetch())
			f.fromOrigin.Store(0)
			c.spoil(bad)
			h.mustFetch().wantFailure(c.reason)
			f.wantFromOrigin(0)
		})
	}
}

func TestUploadLimitAndSlowPeer(t *testing.T) {
	f := newFleet(t, 2*chunkSize)
	a := f.host("a").mustFetch()
	f.wantFromOrigin(len(f.data))
	a.stop()
	a.start(a.cfg.Dir, 1<<10) // a chunk would take 16 minutes
	b := f.host("b", a)
	b.limits.frame = 200 * time.Millisecond
	b.mustFetch().wantFailure(errSlow)
	f.wantFromOrigin(len(f.data))

	b.stop() // to serve with the normal limits
	b.start(b.cfg.Dir, 0)
	c := f.host("c", b)
	c.limits.window, c.limits.minRate = 0, 1e18
	c.mustFetch().wantFailure(errSlow)
	f.wantFromOrigin(chunkSize)
}

func TestLeavesALaggingPeer(t *testing.T) {
	f, resume := newFleet(t, 3*chunkSize), make(chan error)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(resume)
	b := f.host("b", f.partialSeed(&wg, resume), f.host("complete").mustFetch())
	f.fromOrigin.Store(0)
	b.limits.window, b.limits.goodRate = 0, 1e18
	b.mustFetch()
	f.wantFromOrigin(0)
}

func TestForgedChunkIsDetectedAndNotPassedOn(t *testing.T) {
	f := newFleet(t, chunkSize+1)
	a := f.host("a").mustFetch()
	data := *a.stored.Load()
	data[0]++
	sum := sha256.Sum256(data[:chunkSize])
	shared := a.list()[0]
	shared.change(func() { copy(shared.sums, sum[:]) })
	b := f.host("b", a)
	if err := b.fetch(f.origin, nil); !errors.Is(err, drivers.ErrCorruptPeer) {
		t.Errorf("got %v, want ErrCorruptPeer", err)
	}
	if len(b.list()) != 0 || !slices.Equal(b.avoidedPeers(), []string{"a"}) {
		t.Errorf("b serves %d blobs and avoids %q", len(b.list()), b.avoidedPeers())
	}
}

func TestRestartKeepsBlobsUntilTheDriverDeletesThem(t *testing.T) {
	f := newFleet(t, chunkSize+1)
	a := f.host("a").mustFetch()
	a.stop()
	a.start(a.cfg.Dir, 0)
	f.host("b", a).mustFetch()
	f.wantFromOrigin(len(f.data))
	a.stored.Store(nil)
	a.prune(t.Context())
	a.stop()
	if a.start(a.cfg.Dir, 0); len(a.list()) != 0 {
		t.Error("a deleted blob is still announced")
	}
}

func TestDownloadsWithoutSharing(t *testing.T) {
	f := newFleet(t, chunkSize+1)
	a := f.host("a").mustFetch()
	full, partitioned := f.host("full", a), f.host("partitioned", a)
	full.limits.spoolReserve, partitioned.down = 1<<62, true
	f.fromOrigin.Store(0)
	full.mustFetch()
	f.wantFromOrigin(0)
	partitioned.mustFetch()
	f.wantFromOrigin(len(f.data))
	if n := len(full.list()) + len(partitioned.list()); n != 0 {
		t.Errorf("%d blobs are shared", n)
	}
}

func TestBothKeysAndTheTicketAreChecked(t *testing.T) {
	f := newFleet(t, 1)
	a, b, c := f.host("a").mustFetch(), f.host("b"), f.host("c")
	read := func(from *host, peer *berthv1.BlobPeer, swarm []byte) error {
		conn, err := from.dial(t.Context(), peer, swarm, 0)
		if err == nil {
			defer conn.Close()
			_, err = readFrame(conn)
		}
		return err
	}
	key, later := b.endpoint().Fingerprint, time.Now().Add(time.Hour)
	if err := read(b, a.offer(key, later), f.swarm()); err != nil {
		t.Fatal(err)
	}
	for name, err := range map[string]error{
		"another node's ticket": read(c, a.offer(key, later), f.swarm()),
		"an expired ticket":     read(b, a.offer(key, time.Now().Add(-time.Minute)), f.swarm()),
		"another swarm":         read(b, a.offer(key, later), key),
	} {
		if !errors.Is(err, errRefused) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
	moved := a.offer(key, later)
	moved.Address = c.endpoint().Address
	if err := read(b, moved, f.swarm()); err == nil || errors.Is(err, errRefused) {
		t.Errorf("a peer with another key: got %v, want a failed handshake", err)
	}
}

func FuzzFrame(f *testing.F) {
	seed, _ := binary.Append(nil, binary.BigEndian, frame{frameChunk, 1, sha256.Sum256([]byte("x"))})
	f.Add(append(seed, 'x'))
	f.Add(bytes.Repeat([]byte("c"), 64))
	buf := make([]byte, chunkSize)
	f.Fuzz(func(t *testing.T, input []byte) {
		r := bytes.NewReader(input)
		if header, err := readFrame(r); err == nil {
			if data, err := readChunk(r, header, buf); err == nil && sha256.Sum256(data) != header.Sum {
				t.Error("accepted a corrupt chunk")
			}
		}
	})
}

func value(c prometheus.Counter) float64 {
	registry := prometheus.NewRegistry()
	registry.MustRegister(c)
	families, _ := registry.Gather()
	return families[0].GetMetric()[0].GetCounter().GetValue()
}
