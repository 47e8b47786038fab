package diskimage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/vmfixture"
	"github.com/berthd/berth/problem"
)

// directory is a set of files in memory.
type directory map[string][]byte

func (d directory) open(name string) (*Part, error) {
	data, ok := d[name]
	if !ok {
		return nil, invalid("file %q is missing", name)
	}
	return &Part{Name: name, Data: bytes.NewReader(data), Size: int64(len(data)), Open: d.open}, nil
}

func writeTo(content []byte) func(int64, []byte, int64) error {
	return func(off int64, data []byte, _ int64) error {
		if off%4096 != 0 || copy(content[off:], data) < len(data) {
			panic(fmt.Sprintf("invalid chunk of %d bytes at %d", len(data), off))
		}
		return nil
	}
}

var errTooLarge = errors.New("too large for a test")

func (d directory) read(name string) ([]byte, error) {
	p, err := d.open(name)
	if err != nil {
		return nil, err
	}
	disk, err := OpenDisk(p, "")
	if err != nil {
		return nil, err
	} else if disk.Size > 64*mib {
		return nil, errTooLarge
	}
	content := make([]byte, disk.Size)
	return content, disk.Copy(context.Background(), writeTo(content))
}

// withQEMU runs a script on the files, and returns them as it leaves them.
func (d directory) withQEMU(t testing.TB, script string) directory {
	t.Helper()
	if _, err := exec.LookPath("qemu-img"); err != nil {
		t.Skip("qemu-img is not installed")
	}
	dir, after := t.TempDir(), directory{}
	for name, data := range d {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		after[e.Name()], _ = os.ReadFile(filepath.Join(dir, e.Name()))
	}
	return after
}

func descriptorOf(cid, parentCID, parent, kind string, extents ...string) []byte {
	text := fmt.Sprintf("# Disk DescriptorFile\nversion=1\nCID=%s\nparentCID=%s\ncreateType=%q\n", cid, parentCID, kind)
	if parent != "" {
		text += fmt.Sprintf("parentFileNameHint=%q\n", parent)
	}
	return []byte(text + strings.Join(extents, "\n") + "\n")
}

// esxiChain returns a disk of 4 MiB with one snapshot in each format of ESXi.
func esxiChain() directory {
	const sectors = 4 * mib / sector
	cowd := make([]byte, 40*sector) // the directory is at sector 4, and the second table at sector 5
	for i, n := range []uint32{0x44574f43, 1, 3, sectors, 1, 4, 2, 40} {
		le.PutUint32(cowd[4*i:], n)
	}
	le.PutUint32(cowd[4*sector+4:], 5)
	le.PutUint32(cowd[5*sector+4*7:], 38)
	le.PutUint32(cowd[5*sector+4*8:], 37)
	copy(cowd[37*sector:], slices.Concat(bytes.Repeat([]byte("c"), sector), bytes.Repeat([]byte("d"), sector)))

	se := make([]byte, 160*sector) // the second table is at sector 72, and the grains are at sector 136
	for i, n := range map[int]uint64{0: 0xcafebabe, 1: 2<<32 | 1, 2: sectors, 3: 8, 4: 64, 10: 1, 11: 1, 16: 2, 17: 1, 18: 8, 19: 128, 24: 136, 25: 24, 64: 0xcafecafe, 128: 1<<60 | 1} {
		le.PutUint64(se[8*i:], n)
	}
	for grain, entry := range map[int]uint64{3: 3<<60 | 2<<48, 4: 3 << 60, 1022: 1 << 60, 1023: 2 << 60} {
		le.PutUint64(se[72*sector+8*grain:], entry)
	}
	copy(se[136*sector:], vmfixture.Disk(2, 24*sector))
	return directory{
		"base.vmdk": descriptorOf("0000000a", noParent, "", "vmfs", `RW 8192 VMFS "base-flat.vmdk"`), "base-flat.vmdk": vmfixture.Disk(1, 4*mib),
		"one.vmdk": descriptorOf("b", "a", "base.vmdk", "vmfsSparse", `RW 8192 VMFSSPARSE "one-delta.vmdk"`), "one-delta.vmdk": cowd,
		"top": descriptorOf("c", "b", "one.vmdk", "seSparse", `RW 8192 SESPARSE "top-sesparse.vmdk"`), "top-sesparse.vmdk": se,
	}
}

func TestDisksMatchQEMU(t *testing.T) {
	const change = "; qemu-io -c 'write -P 7 4608 70k' -c 'write -z 1M 512k' -c 'write -P 9 4095k 2k' top"
	raw := vmfixture.Disk(3, 5*mib+3*sector)
	source := directory{"raw": raw, "stream": vmfixture.StreamVMDK(raw)}
	for name, script := range map[string]string{
		"qcow2":       "qemu-img convert -O qcow2 raw top; qemu-img snapshot -c old top" + change,
		"compressed":  "qemu-img convert -c -O qcow2 -o cluster_size=2M raw base; qemu-img create -f qcow2 -o cluster_size=512 -b base -F qcow2 top" + change,
		"zstd":        "qemu-img convert -c -O qcow2 -o compression_type=zstd raw top",
		"subclusters": "qemu-img create -f qcow2 -o extended_l2=on -b raw -F raw top 9M" + change,
		"raw parent":  "qemu-img convert -O qcow2 raw guest; qemu-img create -f qcow2 -b guest -F raw top",
		"sparse":      "qemu-img convert -O vmdk raw renamed; mv renamed top",
		"flat":        "qemu-img convert -O vmdk -o subformat=twoGbMaxExtentFlat raw top",
		"stream":      "qemu-img convert -O vmdk -o subformat=streamOptimized raw top",
		"VMware's":    "mv stream top",
		"snapshot":    "qemu-img convert -O vmdk -o subformat=twoGbMaxExtentSparse raw base.vmdk; qemu-img create -f vmdk -o zeroed_grain=on -b base.vmdk -F vmdk top" + change,
		"split": `qemu-img convert -O vmdk raw sparse; printf '%s\n' '# Disk DescriptorFile' version=1 CID=1 parentCID=ffffffff 'createType="twoGbMaxExtentSparse"' ` +
			`'RW 4099 FLAT "raw" 5' 'RW 10243 SPARSE "sparse"' 'RW 9 FLAT "raw" 0' >top`,
		"ESXi": ":",
	} {
		t.Run(name, func(t *testing.T) {
			files := source
			if name == "ESXi" {
				files = esxiChain()
			}
			files = files.withQEMU(t, script+"; qemu-img convert -O raw top want")
			if got, err := files.read("top"); err != nil || !bytes.Equal(got, files["want"]) {
				t.Fatalf("the content differs from QEMU's: %d and %d bytes, error %v", len(got), len(files["want"]), err)
			}
		})
	}
}

func TestDiskRefusals(t *testing.T) {
	replace := func(name, old, with string) func(directory) {
		return func(d directory) { d[name] = bytes.Replace(d[name], []byte(old), []byte(with), 1) }
	}
	stream := vmfixture.StreamVMDK(vmfixture.Disk(1, mib))
	for want, damage := range map[string]func(directory){
		`"base-flat.vmdk" is missing`: func(d directory) { delete(d, "base-flat.vmdk") },
		"parent is unavailable":       func(d directory) { delete(d, "one.vmdk") },
		"has changed since":           replace("base.vmdk", "CID=0000000a", "CID=1234"),
		"names no parent":             replace("top", "parentFileNameHint", "#"),
		"or a loop":                   replace("top", `"one.vmdk"`, `"top"`),
		"is encrypted":                replace("base.vmdk", "version=1", `encryption.keySafe="vmware:key"`),
		"VMFSRDM is not supported":    replace("base.vmdk", " VMFS ", " VMFSRDM "),
		"file is truncated":           func(d directory) { d["base-flat.vmdk"] = d["base-flat.vmdk"][:mib] },
		"image is truncated":          func(d directory) { d["one-delta.vmdk"] = d["one-delta.vmdk"][:38*sector] },
		"not closed cleanly":          func(d directory) { d["top-sesparse.vmdk"][sector+24] = 1 },
		"footer is missing":           func(d directory) { d["top"] = stream[:len(stream)-sector] },
		"points to the grain":         func(d directory) { d["top"] = slices.Clone(stream); d["top"][2*sector+1]++ },
		"fixed VHD": func(d directory) {
			d["top"] = slices.Concat(make([]byte, mib), []byte("conectix"), make([]byte, sector-8))
		},
		"corrupt compressed data": func(d directory) { d["top"] = slices.Clone(stream); d["top"][2*sector+40]++ },
	} {
		d := esxiChain()
		damage(d)
		if _, err := d.read("top"); !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// A guest can write a header to a raw parent.
func TestProbedParentNamesNoFiles(t *testing.T) {
	files := directory{"secret": vmfixture.Disk(1, mib)}.withQEMU(t, "qemu-img create -f qcow2 -b secret -F raw parent; qemu-img create -f qcow2 -b parent -F qcow2 top")
	files["top"] = bytes.Replace(files["top"], be.AppendUint32(nil, qcow2BackingFormatExt), []byte("none"), 1)
	if _, err := files.read("top"); err == nil || !strings.Contains(err.Error(), "does not record the format of its parent") {
		t.Errorf("a parent with a reference: %v", err)
	}
	files["parent"] = files["secret"]
	if got, err := files.read("top"); err != nil || !bytes.Equal(got, files["parent"]) {
		t.Errorf("a raw parent: %v", err)
	}
}

func TestTruncatedStreamDoesNotOpen(t *testing.T) {
	files := directory{"raw": vmfixture.Disk(1, 2*mib)}.withQEMU(t, "truncate -s 100M raw; qemu-img convert -O vmdk -o subformat=streamOptimized raw top; rm raw; truncate -s -200k top")
	p, _ := files.open("top")
	if _, err := OpenDisk(p, ""); err == nil || !strings.Contains(err.Error(), "is truncated") {
		t.Errorf("got %v", err)
	}
}

func TestCopyStream(t *testing.T) {
	raw := vmfixture.Disk(4, 3*mib+sector)
	stream, got := vmfixture.StreamVMDK(raw), make([]byte, len(raw))
	if err := CopyStream(t.Context(), bytes.NewReader(stream), int64(len(raw)), writeTo(got)); err != nil || !bytes.Equal(got, raw) {
		t.Fatalf("the content differs; error %v", err)
	}
	if err := CopyStream(t.Context(), bytes.NewReader(stream), int64(len(raw))+mib, writeTo(got)); !problem.Is(err, problem.Invalid) {
		t.Fatalf("an export that is smaller than its disk: %v", err)
	}
	for n := 0; n < len(stream); n += max(sector, (len(stream)-n)/4/sector*sector) {
		if err := CopyStream(t.Context(), bytes.NewReader(stream[:n]), int64(len(raw)), writeTo(got)); !problem.Is(err, problem.Invalid) {
			t.Fatalf("the first %d of %d bytes: %v", n, len(stream), err)
		}
	}
}

func FuzzOpenDisk(f *testing.F) {
	chain := esxiChain()
	f.Add(smallQCOW2(), []byte{})
	f.Add(vmfixture.StreamVMDK(vmfixture.Disk(1, 128<<10)), []byte{})
	for name, kind := range map[string]string{"one-delta.vmdk": "VMFSSPARSE", "top-sesparse.vmdk": "SESPARSE"} {
		f.Add(descriptorOf("b", noParent, "", "custom", "RW 8192 "+kind+` "extent"`, "RW 8 ZERO"), chain[name])
	}
	f.Fuzz(func(t *testing.T, top, extent []byte) {
		_, err := directory{"top": top, "extent": extent}.read("top")
		if err != nil && !problem.Is(err, problem.Invalid) && !errors.Is(err, errTooLarge) {
			t.Fatal(err)
		}
		if err = CopyStream(t.Context(), bytes.NewReader(top), mib, writeTo(make([]byte, mib))); err != nil && !problem.Is(err, problem.Invalid) {
			t.Fatal(err)
		}
	})
}
