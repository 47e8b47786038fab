package disk

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/berthd/berth/problem"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sfdisk(t testing.TB, input string, args ...string) []byte {
	t.Helper()
	if _, err := exec.LookPath("sfdisk"); err != nil {
		t.Skip("sfdisk is not installed")
	}
	var stderr bytes.Buffer
	cmd := exec.Command("sfdisk", args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	// sfdisk only warns about a damaged or misplaced backup GPT.
	if err != nil || stderr.Len() > 0 && !strings.Contains(stderr.String(), "DOS partition table format cannot be used") {
		t.Fatalf("sfdisk %v: %v\n%s", args, err, &stderr)
	}
	return out
}

// partitioned returns a file of the given size, partitioned by an sfdisk script unless that is empty.
func partitioned(t testing.TB, size int64, script string) string {
	path := filepath.Join(t.TempDir(), "disk")
	must(t, os.WriteFile(path, nil, 0o600))
	must(t, os.Truncate(path, size))
	if script != "" {
		sfdisk(t, script, "--no-tell-kernel", "--no-reread", path)
	}
	return path
}

type partition struct {
	Node, Type, UUID, Name string
	Start, Size            int64
}

func partitions(t *testing.T, path string) map[string]partition {
	var listing struct {
		PartitionTable struct{ Partitions []partition }
	}
	must(t, json.Unmarshal(sfdisk(t, "", "--json", path), &listing))
	byNumber := map[string]partition{}
	for _, p := range listing.PartitionTable.Partitions {
		byNumber[strings.TrimPrefix(p.Node, path)] = p
	}
	return byNumber
}

func open(t testing.TB, path string) *Device {
	d, err := Open(path)
	must(t, err)
	t.Cleanup(func() { _ = d.Close() })
	return d
}

func TestFinishAgreesWithSfdisk(t *testing.T) {
	// Cloud images number their partitions with gaps and out of order.
	const gpt = "label: gpt\ndisk15: start=1MiB, size=1MiB, type=U\ndisk1: start=2MiB, size=5MiB\n"
	for _, c := range []struct {
		script, added string
		size, end     int64
	}{
		{gpt, "2", 64 * mib, 63 * mib},
		{gpt, "2", 3<<40 + 512, 3<<40 - mib},
		{gpt, "", 64 * mib, 0},
		{gpt, "", 8 * mib, 0},
		{"label: dos\nsize=2MiB, bootable\ntype=5\nsize=1MiB\n", "3", 64 * mib, 64 * mib},
		{"label: dos\nsize=2MiB\n", "2", 3 << 40, 2<<40 - mib},
	} {
		t.Run(fmt.Sprint(c.script[7:10], c.size), func(t *testing.T) {
			path := partitioned(t, 8*mib, c.script)
			before := partitions(t, path)
			must(t, os.Truncate(path, c.size))
			d, config := open(t, path), bytes.Repeat([]byte("x"), len(c.added)*(mib+1))
			must(t, d.Finish(8*mib, config))
			if out := sfdisk(t, "", "--verify", path); !bytes.Contains(out, []byte("No errors detected")) {
				t.Errorf("sfdisk --verify:\n%s", out)
			}
			after := partitions(t, path)
			added, stored := after[c.added], make([]byte, len(config))
			_, err := d.ReadAt(stored, added.Start*512)
			if err != nil || !bytes.Equal(stored, config) || (added.Start+added.Size)*512 != c.end {
				t.Errorf("added %+v, want the config drive in a partition that ends at %d: %v", added, c.end, err)
			}
			delete(after, c.added)
			if diff := cmp.Diff(before, after); diff != "" {
				t.Errorf("the image's partitions changed:\n%s", diff)
			}
		})
	}
}

func TestFinishRefuses(t *testing.T) {
	for want, c := range map[string]struct {
		script       string
		size, sector int64
		damage       int64
	}{
		"the image has no partition table": {"", 64 * mib, 512, 0},
		"all four primary":                 {"label: dos\n" + strings.Repeat("size=1MiB\n", 4), 64 * mib, 512, 0},
		"no space":                         {"label: gpt\nsize=1MiB\n", 8 * mib, 512, 0},
		"has no GPT header":                {"label: gpt\nsize=1MiB\n", 64 * mib, 4096, 0},
		"512-byte sectors":                 {"label: dos\nsize=1MiB\n", 64 * mib, 4096, 0},
		"checksum is wrong":                {"label: gpt\nsize=1MiB\n", 64 * mib, 512, 1100},
	} {
		path := partitioned(t, 8*mib, c.script)
		must(t, os.Truncate(path, c.size))
		d := open(t, path)
		d.SectorSize = c.sector
		_, err := d.WriteAt([]byte{1}, c.damage)
		must(t, err)
		if err := d.Finish(8*mib, []byte("x")); !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

// FuzzPlan checks that no partition table makes Finish write outside the disk.
func FuzzPlan(f *testing.F) {
	for _, label := range []string{"gpt\ntable-length: 4", "dos"} {
		image, err := os.ReadFile(partitioned(f, 4*mib, "label: "+label+"\nsize=1MiB\n"))
		must(f, err)
		f.Add(image[:1536])
	}
	f.Fuzz(func(t *testing.T, start []byte) {
		image := make([]byte, 64<<10)
		copy(image, start)
		// Valid checksums let the fuzzer reach the code behind them.
		h := image[512:1024]
		le.PutUint32(h[gptEntriesCRC:], crc32.ChecksumIEEE(image[1024:1536]))
		le.PutUint32(h[gptHeaderCRC:], 0)
		le.PutUint32(h[gptHeaderCRC:], crc32.ChecksumIEEE(h[:92]))
		const size = 16 * mib
		writes, err := layout{bytes.NewReader(image), size, 512, int64(len(image))}.plan([]byte("x"))
		for _, w := range writes {
			if err == nil && (w.offset < 0 || w.offset+int64(len(w.data)) > size) {
				t.Fatalf("%d bytes at %d are outside the disk", len(w.data), w.offset)
			}
		}
	})
}
