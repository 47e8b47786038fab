package squashfs

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// build returns a SquashFS image with an /etc/environment and a file of zeros.
func build(t *testing.T, zeros int) []byte {
	t.Helper()
	if _, err := exec.LookPath(Program); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and " + Program)
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for name, content := range map[string]string{"etc/environment": "# comment\nA=1=2\nB=\"x y\"\nbroken\n", "zeros": string(make([]byte, zeros))} {
		w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content))})
		io.WriteString(w, content)
	}
	w.Close()
	file := t.TempDir() + "/image.sqsh"
	cmd := exec.Command("tar2sqfs", "-q", "-c", "gzip", file)
	cmd.Stdin = &archive
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	image, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return image
}

// sif wraps a file system and the config of an OCI image in a SIF file.
func sif(files []byte, change func(*sifHeader, *sifObject)) []byte {
	const config, start = `{"Env": ["C=3"]}`, 4096
	h := sifHeader{Objects: 2, ObjectOffset: 128}
	objects := []sifObject{
		{Type: objectPartition, Used: true, Offset: start + int64(len(config)), Size: int64(len(files)), Format: formatSquashFS, Role: partitionPrimary},
		{Type: objectJSON, Used: true, Offset: start, Size: int64(len(config))},
	}
	copy(objects[1].Name[:], "oci-config.json")
	change(&h, &objects[0])
	file := make([]byte, start)
	binary.Encode(file, binary.LittleEndian, h)
	binary.Encode(file[128:], binary.LittleEndian, objects)
	copy(file[sifMagicOffset:], sifMagic)
	return slices.Concat(file, []byte(config), files)
}

func TestConvert(t *testing.T) {
	small := build(t, 10)
	for name, c := range map[string]struct {
		image []byte
		want  string
	}{
		"SquashFS":       {small, "A=1=2,B=x y"},
		"SIF":            {sif(small, func(*sifHeader, *sifObject) {}), "C=3"},
		"a bomb":         {build(t, 2<<20), "too large"},
		"a large file":   {slices.Concat(small, make([]byte, 1<<20)), "too large"},
		"truncated":      {small[:120], "sqfs2tar failed"},
		"another format": {[]byte("#!/bin/sh"), "not a SquashFS"},
		"encrypted":      {sif(small, func(_ *sifHeader, o *sifObject) { o.Format = 5 }), "no unencrypted"},
		"an overlay":     {sif(small, func(_ *sifHeader, o *sifObject) { o.Role = partitionOverlay }), "overlay"},
		"a short SIF":    {sif(small, func(_ *sifHeader, o *sifObject) { o.Size++ }), "exceeds the file"},
		"many objects":   {sif(small, func(h *sifHeader, _ *sifObject) { h.Objects = 1 << 40 }), "out of range"},
	} {
		var archive bytes.Buffer
		dir := t.TempDir()
		env, err := Convert(t.Context(), bytes.NewReader(c.image), int64(len(c.image)), &archive, Options{TempDir: dir, MaxBytes: 1 << 20})
		if err != nil && !strings.Contains(err.Error(), c.want) || err == nil && (strings.Join(env, ",") != c.want || !strings.Contains(archive.String(), "zeros")) {
			t.Errorf("%s: got %q, %v; want %s", name, env, err, c.want)
		}
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("%s: left %v", name, left)
		}
	}
}

func FuzzReadSIF(f *testing.F) {
	f.Add(sif([]byte(magic), func(*sifHeader, *sifObject) {}))
	f.Fuzz(func(t *testing.T, file []byte) {
		root, _, err := readSIF(io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file))))
		if err != nil {
			return
		}
		if n, err := io.Copy(io.Discard, root); err != nil || n != root.Size() {
			t.Errorf("read %d of %d bytes: %v", n, root.Size(), err)
		}
	})
}
