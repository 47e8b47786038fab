package image

import (
	"bytes"
	"context"
	"io"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// halfPeer sends data, and then fails with err or leaves the rest to the origin.
type halfPeer struct {
	data     []byte
	err      error
	released int
}

func (p *halfPeer) FetchBlob(ctx context.Context, b drivers.Blob, w io.Writer) (func(), error) {
	release := func() { p.released++ }
	if _, err := w.Write(p.data); err != nil || p.err != nil {
		return release, p.err
	}
	return release, b.Origin(ctx, int64(len(p.data)), w)
}

func TestPeers(t *testing.T) {
	want := disk(1)
	for name, c := range map[string]struct {
		peer halfPeer
		bare bool
		gets int
	}{
		"the origin continues":     {halfPeer{data: want[:2*mib]}, false, 1},
		"the origin cannot resume": {halfPeer{data: want[:2*mib]}, true, 2},
		"a corrupt peer":           {halfPeer{data: bytes.Repeat([]byte{7}, 3*mib), err: drivers.ErrCorruptPeer}, false, 1},
	} {
		t.Run(name, func(t *testing.T) {
			server := newFileServer(t, map[string][]byte{"/disk": want})
			server.bare = c.bare
			s, err := New(Config{Dir: t.TempDir()})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := s.OpenBlob(sum256(want)); !problem.Is(err, problem.NotFound) {
				t.Errorf("OpenBlob before the download: %v", err)
			}
			_, release, err := s.Ensure(t.Context(), Source{Ref: server.URL + "/disk", Checksum: sum256(want), Peers: &c.peer}, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer release()
			r, err := s.OpenBlob(sum256(want))
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			if got, _ := io.ReadAll(io.NewSectionReader(r, 0, 8*mib)); !bytes.Equal(got, want) || server.gets != c.gets || c.peer.released != 1 {
				t.Errorf("same data: %t; %d GETs, want %d; %d releases", bytes.Equal(got, want), server.gets, c.gets, c.peer.released)
			}
		})
	}
}
