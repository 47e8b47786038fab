package image

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

type fetchFunc func(context.Context, drivers.Blob, io.Writer) error

func (f fetchFunc) FetchBlob(ctx context.Context, b drivers.Blob, w io.Writer) (func(), error) {
	return func() {}, f(ctx, b, w)
}

func TestPeersAndNamespaces(t *testing.T) {
	f := newFixture(t, t.TempDir())
	t.Run("peers", func(t *testing.T) {
		for _, name := range []string{"half", "corrupt", "undetected"} {
			layer := must(f.push(name+":1", name).Layers())[0]
			data := must(io.ReadAll(must(layer.Compressed())))
			peers := fetchFunc(func(ctx context.Context, b drivers.Blob, w io.Writer) error {
				switch name {
				case "half":
					w.Write(data[:50])
					return b.Origin(ctx, 50, w)
				case "corrupt":
					w.Write(bytes.Repeat([]byte{1}, 3*writeSize))
					return drivers.ErrCorruptPeer
				}
				_, err := w.Write(make([]byte, len(data)))
				return err
			})
			_, err := f.Ensure(WithRequester(t.Context(), Requester{Peers: peers}), f.registry+"/"+name+":1", Missing, nil, nil)
			r, openErr := f.OpenBlob(t.Context(), must(layer.Digest()).String())
			if name == "undetected" {
				if err == nil || !problem.Is(openErr, problem.NotFound) {
					t.Errorf("wrong data was accepted: %v, %v", err, openErr)
				}
				continue
			}
			check(t, err)
			check(t, openErr)
			if !bytes.Equal(must(io.ReadAll(io.NewSectionReader(r, 0, int64(len(data))))), data) {
				t.Errorf("%s: the stored layer differs", name)
			}
			r.Close()
		}
	})
	t.Run("namespaces", func(t *testing.T) {
		id := must(f.push("private:1", "private").Digest()).String()
		guarded := f.proxy(func(w http.ResponseWriter, r *http.Request) bool {
			if _, password, _ := r.BasicAuth(); password == "right" {
				return false
			}
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
			return true
		})
		// This registry claims to have every manifest, and sends none.
		headOnly := f.proxy(func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method != http.MethodHead {
				w.WriteHeader(http.StatusNotFound)
			}
			return r.Method != http.MethodHead
		})
		login := func(context.Context) (Login, error) { return Login{"ada", "right"}, nil }
		ref := guarded + "/private:1"
		for _, c := range []struct {
			namespace, ref, pinned, policy string
			login                          LoginFunc
			want                           string // in the error
		}{
			{"shop", ref, "", Missing, login, ""},
			{"shop", ref, "", Never, nil, ""},
			{"rival", ref, "", Missing, nil, "denied"},
			{"rival", ref, "", Never, nil, "not on this node"},
			{"rival", ref, id, Missing, nil, "denied"},
			{"rival", headOnly + "/private@" + id, "", Missing, nil, "not found"},
			{"partner", ref, "", Missing, login, ""},
			{"partner", ref, "", Never, nil, ""},
			{"shop", ref, id, Never, nil, ""},
			{"rival", ref, "", Missing, nil, "denied"},
		} {
			_, err := f.EnsurePinned(WithRequester(t.Context(), Requester{Namespace: c.namespace}), c.ref, c.pinned, c.policy, c.login, nil)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%+v: %v", c, err)
			}
		}
	})
	t.Run("missing lazy snapshotter", func(t *testing.T) {
		f.push("lazy:1", "lazy")
		f.cfg.LazySnapshotter = "stargz"
		var messages string
		img, err := f.Ensure(t.Context(), f.registry+"/lazy:1", Missing, nil, func(m string) { messages += m })
		if err != nil || img.Snapshotter != "overlayfs" {
			t.Errorf("got %+v, %v after %s", img, err, messages)
		}
	})
}
