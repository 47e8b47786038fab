package diskimage

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// convertedImage converts a raw disk with qemu-img, applies qemu-io commands, and returns the
// qcow2 image and QEMU's own view of its contents.
func convertedImage(t testing.TB, raw []byte, options string, commands ...string) (image, contents []byte) {
	t.Helper()
	if _, err := exec.LookPath("qemu-img"); err != nil {
		t.Skip("qemu-img is not installed")
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "in"), raw, 0o600); err != nil {
		t.Fatal(err)
	}
	steps := [][]string{strings.Fields("qemu-img convert -t unsafe -f raw -O qcow2 " + options + " in image")}
	for _, c := range commands {
		steps = append(steps, []string{"qemu-io", "-t", "unsafe", "-c", c, "image"})
	}
	for _, s := range append(steps, strings.Fields("qemu-img convert -O raw image out")) {
		cmd := exec.Command(s[0], s[1:]...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", s, err, out)
		}
	}
	image, _ = os.ReadFile(filepath.Join(dir, "image"))
	contents, _ = os.ReadFile(filepath.Join(dir, "out"))
	return image, contents
}

func TestContentsMatchQEMU(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	raw := make([]byte, 3<<20+1536)
	for range 20 {
		part := raw[4096+random.IntN(len(raw)-4096):]
		for i := range part[:min(len(part), random.IntN(100_000))] {
			part[i] = byte(random.IntN(7))
		}
	}
	for _, options := range []string{
		"", "-o compat=0.10", "-o cluster_size=512", "-o cluster_size=2M", "-o extended_l2=on",
		"-c", "-c -o compression_type=zstd", "-c -o cluster_size=2M,compression_type=zstd",
	} {
		t.Run(options, func(t *testing.T) {
			// Zeroed clusters and subclusters keep their old data in the file.
			image, want := convertedImage(t, raw, options, "write -P 9 1M 256k", "write -z 1M 64k", "write -z 1156k 4k")
			r, _, err := Contents(bytes.NewReader(image), int64(len(image)))
			if err != nil {
				t.Fatal(err)
			}
			got := bytes.NewBuffer(nil)
			if _, err := io.CopyBuffer(struct{ io.Writer }{got}, r, make([]byte, 300_001)); err != nil || !bytes.Equal(got.Bytes(), want) {
				t.Fatalf("read %d bytes that differ from QEMU's %d: %v", got.Len(), len(want), err)
			}
		})
	}
}

func FuzzContents(f *testing.F) {
	for _, options := range []string{"-o cluster_size=512", "-c -o cluster_size=512,compression_type=zstd", "-o cluster_size=16k,extended_l2=on"} {
		image, _ := convertedImage(f, bytes.Repeat([]byte("data"), 1024), options)
		f.Add(image)
	}
	f.Fuzz(func(t *testing.T, image []byte) {
		r, info, err := Contents(bytes.NewReader(image), int64(len(image)))
		if err != nil {
			return
		}
		if r.Size() != info.VirtualSize {
			t.Fatalf("size is %d, want %d", r.Size(), info.VirtualSize)
		}
		p := make([]byte, min(r.Size(), 64<<10))
		for _, at := range []int64{0, r.Size() - int64(len(p))} {
			if n, err := r.ReadAt(p, at); n < len(p) && err == nil {
				t.Fatalf("short read at %d without an error", at)
			}
		}
	})
}
