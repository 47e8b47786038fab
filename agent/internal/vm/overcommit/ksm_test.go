package overcommit

import (
	"context"
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	testguest "github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// ksmGuestFlag is on the kernel's command line in the guest. The test changes KSM's settings nowhere else.
const ksmGuestFlag = "berth.ksm_test"

func TestRealKSM(t *testing.T) {
	if cmdline, _ := os.ReadFile("/proc/cmdline"); strings.Contains(string(cmdline), ksmGuestFlag) {
		testKSMInGuest(t)
		return
	}
	suite.Full(t)
	if testing.Short() {
		t.Skip("emulating the instrumented binary takes too long for -short")
	}
	self, err := os.Executable()
	if _, missing := exec.LookPath("qemu-system-x86_64"); err != nil || missing != nil || runtime.GOARCH != "amd64" {
		t.Skip("needs qemu-system-x86_64 on amd64")
	}
	g := testguest.For(t, "amd64").WithFiles(t, map[string]string{"ksm.test": self})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	console, err := exec.CommandContext(ctx, "qemu-system-x86_64",
		"-M", "q35", "-cpu", "Westmere", "-m", "512M", "-accel", "tcg", "-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot",
		"-kernel", g.Kernel, "-initrd", g.Initrd,
		"-append", ksmGuestFlag+" panic=-1 "+testguest.FastHost+" "+g.Cmdline("/ksm.test -test.v -test.run=TestRealKSM", "poweroff -f"),
	).CombinedOutput()
	if err != nil || !strings.Contains(string(console), "--- PASS: TestRealKSM") {
		t.Fatalf("the test in the guest did not pass (QEMU: %v):\n%s", err, console)
	}
}

// testKSMInGuest gives each VM a page with the same content, and marks it as QEMU does.
func testKSMInGuest(t *testing.T) {
	m := &merger{ksmd: ksmd{dir: "/sys/kernel/mm/ksm", undo: filepath.Join(t.TempDir(), "undo")}}
	vms := vmsOf("aabb")
	var pages [][]byte
	for _, v := range vms {
		page, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
		if err != nil {
			t.Fatal(err)
		}
		copy(page, "the same in every VM")
		pages = append(pages, page)
		v.driver = merging{set: func(_ string, mergeable bool) error {
			return unix.Madvise(page, map[bool]int{true: unix.MADV_MERGEABLE, false: unix.MADV_UNMERGEABLE}[mergeable])
		}}
	}
	for _, step := range []struct {
		project     project
		sharing     string
		run, reason string
	}{
		{"a", "0 0 2 3", "1", "only the first project merges"},
		{"b", "0 1 2 2", "1", "the projects change places"},
		{"", "0 1 2 3", "0", "everything is undone"},
	} {
		if err := m.apply(t.Context(), node(9000, vms...), step.project, 0); err != nil {
			t.Fatal(err)
		}
		// ksmd merges a page at its second visit, and one scan may be in progress.
		for start := fullScans(m.ksmd); step.project != "" && fullScans(m.ksmd) < start+4; {
			time.Sleep(10 * time.Millisecond)
		}
		if run, _ := m.ksmd.read("run"); run != step.run || sharing(t, pages) != step.sharing {
			t.Errorf("%s: run is %s, and the pages are %s; want %s and %s", step.reason, run, sharing(t, pages), step.run, step.sharing)
		}
	}
}

func fullScans(k ksmd) int {
	text, _ := k.read("full_scans")
	n, _ := strconv.Atoi(text)
	return n
}

// sharing lists, for each page, the index of the first one in the same physical frame.
func sharing(t *testing.T, pages [][]byte) string {
	pagemap, err := os.Open("/proc/self/pagemap")
	if err != nil {
		t.Fatal(err)
	}
	defer pagemap.Close()
	first, indexes := map[uint64]string{}, []string{}
	for i, page := range pages {
		var entry [8]byte
		if _, err := pagemap.ReadAt(entry[:], int64(uintptr(unsafe.Pointer(&page[0])))/int64(len(page))*8); err != nil {
			t.Fatal(err)
		}
		frame := binary.NativeEndian.Uint64(entry[:]) & (1<<55 - 1)
		if first[frame] == "" {
			first[frame] = strconv.Itoa(i)
		}
		indexes = append(indexes, first[frame])
	}
	return strings.Join(indexes, " ")
}
