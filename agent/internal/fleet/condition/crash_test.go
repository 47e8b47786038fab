package condition

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

const (
	oopsHead = `<6>[  100.000001] eth0: link up
<1>[  512.100000] BUG: kernel NULL pointer dereference, address: 0000000000000008
<4>[  512.100001] Oops: 0000 [#1] PREEMPT SMP NOPTI
<4>[  512.100002] CPU: 3 PID: 4711 Comm: kworker/3:1 Not tainted 6.1.0-18-amd64 #1  Debian 6.1.76-1
<4>[  512.100003] RIP: 0010:ext4_writepages+0x1a/0x90 [ext4]
`
	oopsTail = `<4>[  512.100004] Call Trace:
<4>[  512.100005]  ? stale_frame+0x10/0x20
<4>[  512.100006]  do_writepages.isra.0+0xd3/0x1e0
<4>[  512.100007]  wb_workfn+0x2c/0x50
<4>[  512.100008] ---[ end trace 0000000000000000 ]---
<0>[  512.100009] Kernel panic - not syncing: Fatal exception
`
	oops = oopsHead + oopsTail
)

func TestCrashSignature(t *testing.T) {
	first := parseCrash(oops)
	if first.GetTitle() != "NULL pointer dereference in ext4_writepages" || first.GetKernel() != "6.1.0-18-amd64" || len(first.GetSummary()) != 5 {
		t.Fatalf("got %v", first)
	}
	elsewhere := strings.NewReplacer("512.", "9.", "4711", "8", "CPU: 3", "CPU: 0", "0x1a", "0x2b", "0008", "0010", "stale_frame", "other", ".isra.0", "", "-18-", "-20-", "<4>", "")
	for log, same := range map[string]bool{
		elsewhere.Replace(oops):                            true,
		strings.Replace(oops, "wb_workfn", "sync_fs", 1):   false,
		oops + "Kernel panic - not syncing: Out of memory": false,
	} {
		if got := parseCrash(log); got == nil || (got.Signature == first.Signature) != same {
			t.Errorf("same signature should be %v: %v", same, got)
		}
	}
	if got := parseCrash("reboot: Restarting system"); got != nil {
		t.Errorf("a clean shutdown is a crash: %v", got)
	}
}

func TestDumpsAreCollectedAndKept(t *testing.T) {
	root, now := t.TempDir(), time.Now()
	files := map[string]string{
		"sys/fs/pstore/dmesg-efi-101": "Oops#1 Part1\n" + oopsTail, "sys/fs/pstore/dmesg-efi-102": "Oops#1 Part2\n" + oopsHead,
		"sys/fs/pstore/dmesg-efi-201":       "Panic#2 Part1\n" + oops,
		"var/crash/202601010000/dmesg.2026": strings.Repeat("noise\n", maxDumpBytes) + oops,
	}
	for name, text := range files {
		at := now
		if strings.HasPrefix(name, "var") {
			at = now.Add(-time.Hour)
		}
		writeFile(t, filepath.Join(root, name), text)
		must(t, os.Chtimes(filepath.Join(root, name), at, at))
	}
	crashes := findCrashes(root, "later", findCrashes(root, "boot", nil))
	if len(crashes) != 2 || crashes[0].Path != "/sys/fs/pstore/dmesg-efi-101" || crashes[1].Path != "/var/crash/202601010000/dmesg.2026" {
		t.Fatalf("got %v", crashes)
	}
	for _, c := range crashes {
		if c.BootId != "boot" || c.Signature != parseCrash(oops).Signature {
			t.Errorf("got %v", c)
		}
	}
	if got := len(readDumps(root)); got != len(files) {
		t.Errorf("%d dumps remain, want %d", got, len(files))
	}
}

func checkText(t *testing.T, lines []string, limit int) {
	t.Helper()
	for i, line := range lines {
		if i >= limit || len(line) > maxLineBytes || !utf8.ValidString(line) || strings.ContainsAny(line, "\x00\x1b\n") {
			t.Fatalf("line %d is out of bounds or unprintable: %q", i, line)
		}
	}
}

func FuzzParseCrash(f *testing.F) {
	f.Add(oops)
	f.Add("Kernel panic - not syncing: \xff\x1b")
	f.Fuzz(func(t *testing.T, log string) {
		if c := parseCrash(log); c != nil {
			checkText(t, c.Summary, maxSummaryLines)
			checkText(t, []string{c.Title, c.Kernel, c.Signature}, 3)
		}
	})
}
