package manager_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// recording is a stream that returns the chunks that were sent to it.
type recording struct{ chunks []*berthv1.FileChunk }

func (r *recording) Send(c *berthv1.FileChunk) error { r.chunks = append(r.chunks, c); return nil }

func (r *recording) Recv() (*berthv1.FileChunk, error) {
	if len(r.chunks) == 0 {
		return nil, io.EOF
	}
	c := r.chunks[0]
	r.chunks = r.chunks[1:]
	return c, nil
}

func TestDirectoryMoves(t *testing.T) {
	servers := &storagetest.Servers{}
	from, to := storagetest.NewNode(t, servers, nil), storagetest.NewNode(t, servers, nil)
	v := servers.Volume(&berthv1.PoolAccess{Name: "local"}, &berthv1.VolumeSpec{Owner: "70:71"})
	v.Volume.State.Directory = true
	serve := func(n *storagetest.Node, action berthv1.VolumeOrder_Action, stream manager.Stream) error {
		_, err := n.Serve(t.Context(), &berthv1.VolumeOrder{Action: action, Access: v}, stream)
		return err
	}
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	send := func() *recording {
		t.Helper()
		r := &recording{}
		must(serve(from, berthv1.VolumeOrder_send, r))
		return r
	}
	claim := manager.Claim{Alloc: "a", Name: v.GetVolume().GetName(), Access: berthv1.AccessSingleWriter}
	must(serve(from, berthv1.VolumeOrder_create, nil))
	opened, err := from.Open(t.Context(), claim)
	must(err)
	file := filepath.Join(opened.Dir, "file")
	must(os.WriteFile(file, []byte("first"), 0o640), os.Truncate(file, 8<<20), os.Link(file, file+".2"), os.Symlink("/etc", filepath.Join(opened.Dir, "link")))
	wantError(t, serve(from, berthv1.VolumeOrder_send, &recording{}), problem.Unavailable, "in use")
	wantError(t, serve(from, berthv1.VolumeOrder_destroy, nil), problem.Unavailable, "in use")
	must(from.Close(t.Context(), "a"))

	truncated, damaged := send(), send()
	truncated.chunks = truncated.chunks[:len(truncated.chunks)-1]
	wantError(t, serve(to, berthv1.VolumeOrder_receive, truncated), problem.Unavailable, "the transfer ended")
	last := damaged.chunks[len(damaged.chunks)-2].GetData()
	last[len(last)-1]++
	wantError(t, serve(to, berthv1.VolumeOrder_receive, damaged), problem.Unavailable, "checksum")
	wantError(t, serve(to, berthv1.VolumeOrder_stat, nil), problem.NotFound, "missing")

	must(serve(to, berthv1.VolumeOrder_receive, send()), serve(to, berthv1.VolumeOrder_receive, send()))
	copied, err := to.Open(t.Context(), claim)
	must(err)
	want, _ := os.ReadFile(file)
	got, _ := os.ReadFile(filepath.Join(copied.Dir, "file.2"))
	target, _ := os.Readlink(filepath.Join(copied.Dir, "link"))
	if root, err := os.Stat(copied.Dir); err != nil || root.Mode().Perm() != 0o700 || !slices.Equal(got, want) || target != "/etc" {
		t.Errorf("the copy has %d bytes, a link to %q and the root %v (%v)", len(got), target, root, err)
	}
	must(to.Close(t.Context(), "a"), os.Remove(file+".2"))
	wantError(t, serve(to, berthv1.VolumeOrder_receive, send()), problem.Conflict, "different copy")
}
