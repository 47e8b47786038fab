package accel

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/berthd/berth/internal/lib/hostproc"
)

func TestEvaluate(t *testing.T) {
	for _, c := range []struct {
		s    sample
		err  error
		ok   bool
		want string
	}{
		{sample{Emulated: 1, Took: time.Millisecond}, nil, true, ""},
		{sample{Emulated: 99}, nil, true, ""},
		{sample{Emulated: 100}, nil, false, "100 instructions"},
		{sample{Emulated: 200006}, nil, false, "lacks nested"},
		{sample{Emulated: -1, Took: time.Millisecond}, nil, true, ""},
		{sample{Emulated: -1, Took: time.Second}, nil, false, "too slow"},
		{sample{Error: "creating a VM: no"}, nil, false, "creating a VM"},
		{sample{}, errors.New("killed"), false, "killed"},
	} {
		if r := evaluate(c.s, c.err); r.OK != c.ok || !strings.Contains(r.Reason, c.want) {
			t.Errorf("%+v, %v: %+v", c.s, c.err, r)
		}
	}
}

// TestProbe runs the child if /dev/kvm exists. The second probe reads the cache.
func TestProbe(t *testing.T) {
	cache := filepath.Join(t.TempDir(), "sub", "kvm.json")
	started := time.Now()
	r := Probe(t.Context(), cache)
	t.Logf("%+v after %v", r, time.Since(started).Round(time.Millisecond))
	if r.OK == (r.Reason != "") {
		t.Errorf("%+v", r)
	}
	if _, err := os.Stat("/dev/kvm"); err != nil {
		return
	}
	if again, ok := load(cache, hostproc.BootID()); !ok || evaluate(again, nil) != r {
		t.Errorf("cached result is %+v, %v; want %+v", again, ok, r)
	}
	if _, ok := load(cache, "another boot"); ok {
		t.Error("a cached result from an earlier boot was used")
	}
}

// Release df3de830 cached its probe's failure on current kernels. An upgraded agent must probe again
// without a reboot.
func TestCachedFailureIsIgnored(t *testing.T) {
	cache := filepath.Join(t.TempDir(), "kvm.json")
	stored := `{"boot":"b","result":{"OK":false,"Reason":"setting up a vCPU: invalid argument"}}`
	if err := os.WriteFile(cache, []byte(stored), 0o600); err != nil {
		t.Fatal(err)
	}
	if s, ok := load(cache, "b"); ok {
		t.Errorf("loaded %+v", s)
	}
}

// The child reports a result in time, whatever the state of KVM.
func TestChildReports(t *testing.T) {
	s, err := run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%+v", s)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := run(ctx); err == nil {
		t.Error("the child ran although its context was cancelled")
	}
}

func TestFindStatistic(t *testing.T) {
	const names = 8
	b := make([]byte, 24+2*(16+names)+24)
	put := func(at int, v uint32) { binary.NativeEndian.PutUint32(b[at:], v) }
	put(4, names)
	put(8, 2)
	put(16, 24)
	values := 24 + 2*(16+names)
	put(20, uint32(values))
	copy(b[24+16:], "other")
	put(24+16+names+8, 16)
	copy(b[24+16+names+16:], "mine")
	binary.NativeEndian.PutUint64(b[values+16:], 42)
	if got := findStatistic(b, "mine"); got != 42 {
		t.Errorf("got %d", got)
	}
	if got := findStatistic(b, "none"); got != -1 {
		t.Errorf("got %d for a missing statistic", got)
	}
	for n := range b {
		findStatistic(b[:n], "mine") // truncated input must not panic
	}
}

// The sizes must match the kernel's structures; the ioctl numbers encode them.
func TestSizes(t *testing.T) {
	if unsafe.Sizeof(memoryRegion{}) != setUserMemory>>16&0x3fff {
		t.Error("struct kvm_userspace_memory_region")
	}
}
