package diskimage

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
)

var errScratchFull = errors.New("scratch file is full")

type memoryScratch struct{ data []byte }

func (m *memoryScratch) Write(p []byte) (int, error) {
	if len(m.data) > 16<<20 {
		return 0, errScratchFull
	}
	m.data = append(m.data, p...)
	return len(p), nil
}

func (m *memoryScratch) ReadAt(p []byte, off int64) (int, error) {
	return bytes.NewReader(m.data).ReadAt(p, off)
}

func unpack(b []byte) ([]UnpackedDisk[*memoryScratch], error) {
	return Unpack(bytes.NewReader(b), int64(len(b)), func() (*memoryScratch, error) { return &memoryScratch{}, nil })
}

func compress(b []byte) []byte {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	_, _ = z.Write(b)
	_ = z.Close()
	return out.Bytes()
}

const threeDisks = `<Envelope><References>
<File id="b" href="data" size="1024" chunkSize="512"/><File id="a" href="boot.gz" compression="gzip"/></References>
<DiskSection><Disk fileRef="a"/><Disk fileRef="b" capacity="1024"/><Disk capacity="3" capacityAllocationUnits="byte * 2^30"/></DiskSection>
<VirtualSystem><Machine><Hardware><Firmware type="EFI"/></Hardware></Machine></VirtualSystem></Envelope>`

var dataDisk = []byte(strings.Repeat("\x00", 510) + "\x55\xaa" + strings.Repeat("b", 512))

func appliance(t testing.TB, descriptor string, boot []byte, more ...member) []byte {
	return archive(t, append(more, member{"vm.ovf", []byte(descriptor)}, member{"boot.gz", boot},
		member{"data.000000000", dataDisk[:512]}, member{"data.000000001", dataDisk[512:]})...)
}

func TestUnpack(t *testing.T) {
	boot := gpt(false, "", linuxData)
	plain := appliance(t, threeDisks, compress(boot), member{"vm.mf", fmt.Appendf(nil, "SHA256(boot.gz)= %x\n", sha256.Sum256(compress(boot)))})
	for _, b := range [][]byte{plain, compress(plain)} {
		if r := bytes.NewReader(b); !NeedsUnpacking(r, r.Size(), "auto") || NeedsUnpacking(r, r.Size(), File) {
			t.Error("NeedsUnpacking must be true for format auto and false for format file")
		}
		disks, err := unpack(b)
		if err != nil || len(disks) != 3 {
			t.Fatalf("%d disks, %v", len(disks), err)
		}
		if !bytes.Equal(disks[0].File.data, boot) || !bytes.Equal(disks[1].File.data, dataDisk) {
			t.Error("the content of the disks differs")
		}
		if disks[0].Info.Hints.Firmware != "uefi" || !disks[2].Blank || disks[2].Info.VirtualSize != 3<<30 {
			t.Errorf("boot disk %+v, blank disk %+v", disks[0].Info, disks[2].Info)
		}
	}
}

func TestUnpackRejects(t *testing.T) {
	boot := compress(gpt(false, "", linuxData))
	edited := func(from, to string) []byte { return appliance(t, strings.Replace(threeDisks, from, to, 1), boot) }
	for want, b := range map[string][]byte{
		"truncated or corrupt":    appliance(t, threeDisks, boot[:len(boot)-4]),
		"manifest":                appliance(t, threeDisks, boot, member{"vm.mf", []byte("SHA256(data.000000001)= 00\n")}),
		"not a disk":              appliance(t, threeDisks, compress(edited("", ""))),
		"missing":                 edited("boot.gz", "other.gz"),
		"chunks":                  edited(`size="1024"`, `size="1536"`),
		"unsupported compression": edited("gzip", "xz"),
		"unsupported capacity":    edited("2^30", "2^62"),
		"delta":                   edited(`fileRef="b"`, `fileRef="b" parentRef="a"`),
		"no content":              edited(`fileRef="a"`, ""),
		"several VMs":             edited("</Envelope>", "<VirtualSystemCollection><VirtualSystem/><VirtualSystem/></VirtualSystemCollection></Envelope>"),
	} {
		if _, err := unpack(b); !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error containing %q", err, want)
		}
	}
	if _, err := unpack(appliance(t, threeDisks, compress(make([]byte, 17<<20)))); !errors.Is(err, errScratchFull) {
		t.Errorf("got %v, want the scratch file's error", err)
	}
}

func FuzzUnpack(f *testing.F) {
	f.Add(threeDisks, compress(gpt(false, "", linuxData)))
	f.Fuzz(func(t *testing.T, descriptor string, boot []byte) {
		disks, _ := unpack(appliance(t, descriptor, boot))
		for i, d := range disks {
			if d.Info.VirtualSize <= 0 || d.Blank != (d.File == nil) || i == 0 && d.Blank {
				t.Errorf("disk %d: %+v", i, d)
			}
		}
	})
}
