package vmimport

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/vm/disksum"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fakeCluster holds at most one VM.
type fakeCluster struct {
	berthv1.VMServiceClient
	berthv1.ResourceServiceClient
	vm    *berthv1.ImportVMRequest
	disks map[string][]byte
	// uploads has the name of each disk whose upload began.
	uploads []string
	// refusal is the error of ImportVM, and failures has the errors of the next uploads of a disk.
	refusal  error
	failures map[string][]error
}

func (c *fakeCluster) client() *client.Client { return &client.Client{VMs: c, Resources: c} }

func (c *fakeCluster) pending() (names []string) {
	for _, d := range c.vm.GetSpec().GetDisks() {
		if c.disks[d.GetName()] == nil {
			names = append(names, d.GetName())
		}
	}
	return names
}

func (c *fakeCluster) ImportVM(_ context.Context, q *berthv1.ImportVMRequest, _ ...grpc.CallOption) (*berthv1.ImportVMResponse, error) {
	resumed := c.vm != nil
	switch {
	case c.refusal != nil:
		return nil, c.refusal
	case resumed && len(c.pending()) == 0:
		return nil, problem.New(problem.Exists, "", "the VM exists")
	case resumed && c.vm.GetOrigin().GetFingerprint() != q.GetOrigin().GetFingerprint():
		return nil, problem.New(problem.Conflict, "", "the source has changed")
	case !resumed && !q.GetDryRun():
		c.vm, c.disks = q, map[string][]byte{}
	}
	return &berthv1.ImportVMResponse{Id: "id", PendingDisks: c.pending(), Resumed: resumed}, nil
}

var errNoVM = problem.New(problem.NotFound, "", "no VM")

func (c *fakeCluster) GetVM(context.Context, *berthv1.GetVMRequest, ...grpc.CallOption) (*berthv1.VMInfo, error) {
	if c.vm == nil {
		return nil, errNoVM
	} else if len(c.pending()) > 0 {
		return &berthv1.VMInfo{State: berthv1.VMImporting, Origin: c.vm.GetOrigin(), ImportProgress: &berthv1.VMImportProgress{}}, nil
	}
	return &berthv1.VMInfo{State: berthv1.VMRunning, Origin: c.vm.GetOrigin()}, nil
}

func (c *fakeCluster) GetResource(context.Context, *berthv1.GetResourceRequest, ...grpc.CallOption) (*berthv1.Resource, error) {
	if c.vm == nil {
		return nil, errNoVM
	}
	return &berthv1.Resource{}, nil
}

func (c *fakeCluster) DeleteResource(context.Context, *berthv1.DeleteResourceRequest, ...grpc.CallOption) (*berthv1.DeleteResourceResponse, error) {
	c.vm, c.disks = nil, nil
	return nil, nil
}

func (c *fakeCluster) UploadVMDisk(context.Context, ...grpc.CallOption) (berthv1.VMService_UploadVMDiskClient, error) {
	return &fakeUpload{c: c}, nil
}

type fakeUpload struct {
	grpc.ClientStream
	c              *fakeCluster
	disk           string
	data, checksum []byte
	err            error
	ready          bool
}

func (u *fakeUpload) CloseSend() error { return nil }

func (u *fakeUpload) Send(m *berthv1.UploadVMDiskRequest) error {
	if c := u.c; u.disk == "" {
		u.disk, u.data, c.uploads = m.GetDisk(), make([]byte, c.vm.GetSpec().Disk(m.GetDisk()).GetSizeMib()<<20), append(c.uploads, m.GetDisk())
		if errs := c.failures[u.disk]; len(errs) > 0 {
			u.err, c.failures[u.disk] = errs[0], errs[1:]
		}
	}
	copy(u.data[m.GetOffset():], m.GetData())
	if u.checksum = m.GetChecksum(); u.err != nil && len(m.GetData()) > 0 {
		return io.EOF
	}
	return nil
}

func (u *fakeUpload) Recv() (*berthv1.UploadVMDiskResponse, error) {
	if !u.ready && u.err == nil {
		u.ready = true
		return &berthv1.UploadVMDiskResponse{}, nil
	}
	var sum disksum.Sum
	if sum.Add(0, u.data); u.err == nil && !bytes.Equal(sum.Bytes(), u.checksum) {
		u.err = problem.New(problem.Conflict, "", "wrong checksum")
	} else if u.err == nil {
		u.c.disks[u.disk], u.err = u.data, io.EOF
	}
	return nil, u.err
}

var silent = Observer{Step: func(string) {}, Disk: func(int, int64, int64, bool) {}}

// run imports the only VM at a location, and returns its first problem.
func (c *fakeCluster) run(t *testing.T, o Opener, location string, settings Settings) error {
	t.Helper()
	o.Env = os.Environ()
	defer o.Close()
	sources, err := o.Open(t.Context(), location)
	if err != nil {
		return err
	}
	p := NewPlan(sources[0], &settings, &Cluster{})
	if p.Check(t.Context(), c.client()) || len(p.Problems) > 0 {
		return append(p.Problems, nil)[0]
	}
	return p.Run(t.Context(), c.client(), silent)
}

// want fails unless the import has succeeded with these disks.
func (c *fakeCluster) want(t *testing.T, err error, disks ...[]byte) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	if !slices.EqualFunc(c.vm.GetSpec().GetDisks(), disks, func(d *berthv1.VMDisk, want []byte) bool { return bytes.Equal(c.disks[d.GetName()], want) }) {
		t.Fatalf("the disks differ from the source's: %v", c.vm)
	}
}

// wantNothing fails unless the import has failed for a reason, and has left no VM.
func (c *fakeCluster) wantNothing(t *testing.T, err error, reason string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), reason) || c.vm != nil {
		t.Fatalf("got %v and the VM %v, want %q and no VM", err, c.vm, reason)
	}
}

func writeFiles(t *testing.T, files map[string][]byte) string {
	dir := t.TempDir()
	for name, data := range files {
		path := filepath.Join(dir, name)
		os.MkdirAll(filepath.Dir(path), 0o700)
		if err := os.WriteFile(path, data, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
