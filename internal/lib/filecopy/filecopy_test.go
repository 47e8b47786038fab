package filecopy

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"
)

// build creates files. A name that ends in / is a directory, and content that starts with -> is a link.
func build(t testing.TB, dir string, files map[string]string) {
	for name, content := range files {
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if target, ok := strings.CutPrefix(content, "->"); ok && err == nil {
			err = os.Symlink(target, path)
		} else if strings.HasSuffix(name, "/") {
			err = os.MkdirAll(path, 0o755)
		} else if err == nil {
			err = os.WriteFile(path, []byte(content), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// contents is the inverse of build. It lists only the directories that are empty.
func contents(dir string) map[string]string {
	files := map[string]string{}
	filepath.WalkDir(dir, func(path string, d fs.DirEntry, _ error) error {
		name, _ := filepath.Rel(dir, path)
		if target, err := os.Readlink(path); err == nil {
			files[name] = "->" + target
		} else if !d.IsDir() {
			data, _ := os.ReadFile(path)
			files[name] = string(data)
		} else if entries, _ := os.ReadDir(path); len(entries) == 0 && name != "." {
			files[name+"/"] = ""
		}
		return nil
	})
	return files
}

func TestCopyLikeCp(t *testing.T) {
	source := map[string]string{"f": "1", "link": "->f", "d/a b\n": "2", "d/empty/": "", "d/sub/up": "->../a b\n"}
	tree := func(prefix string) map[string]string {
		return map[string]string{prefix + "a b\n": "2", prefix + "empty/": "", prefix + "sub/up": "->../a b\n"}
	}
	for _, tc := range []struct {
		from, to     string
		before, want map[string]string
		err          string
	}{
		{from: "f", to: "g", want: map[string]string{"g": "1"}},
		{from: "link", to: ".", want: map[string]string{"link": "1"}},
		{from: "f", to: "g", before: map[string]string{"g": "old"}, want: map[string]string{"g": "1"}},
		{from: "f", to: "via/", before: map[string]string{"real/": "", "via": "->real"}, want: map[string]string{"real/f": "1", "via": "->real"}},
		{from: "d", to: ".", want: tree("d/")},
		{from: "d/", to: "new", want: tree("new/")},
		{from: "d/.", to: ".", want: tree("")},
		{from: "d", to: ".", before: tree("d/"), want: tree("d/")},
		{from: "f", to: "missing/", err: "not a directory"},
		{from: "f/", to: ".", err: "not a directory"},
		{from: "none", to: ".", err: "no such file"},
		{from: "d", to: "g", before: map[string]string{"g": "old"}, want: map[string]string{"g": "old"}, err: "not a directory"},
	} {
		from, to := t.TempDir(), t.TempDir()
		build(t, from, source)
		build(t, to, tc.before)
		var archive bytes.Buffer
		warn := func(warning string) { t.Errorf("%s: %s", tc.from, warning) }
		err := Source{Path: from + "/" + tc.from}.Pack(&archive, warn)
		if err == nil {
			err = Destination{Path: to + "/" + tc.to, Name: BaseName(tc.from)}.Unpack(&archive, warn)
		}
		if got := contents(to); !maps.Equal(got, tc.want) || (err != nil) != (tc.err != "") || !strings.Contains(fmt.Sprint(err), tc.err) {
			t.Errorf("%s to %s: %q, %v; want %q, %q", tc.from, tc.to, got, err, tc.want, tc.err)
		}
	}
}

func TestModesAndSpecialFiles(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	build(t, from, map[string]string{"run": "x", "out": "->/etc"})
	os.Chmod(from+"/run", 0o700|fs.ModeSetuid)
	syscall.Mkfifo(from+"/pipe", 0o600)
	var archive bytes.Buffer
	var warnings []string
	warn := func(warning string) { warnings = append(warnings, warning) }
	if err := (Source{Path: from}).Pack(&archive, warn); err != nil {
		t.Fatal(err)
	}
	if err := (Destination{Path: to, Name: "."}).Unpack(&archive, warn); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(to + "/run"); err != nil || info.Mode() != 0o700 || len(contents(to)) != 1 || len(warnings) != 2 {
		t.Errorf("%v, %v, files %q, warnings %q", info, err, contents(to), warnings)
	}
}

func TestTruncatedArchiveKeepsOldFile(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	build(t, from, map[string]string{"f": strings.Repeat("x", 4096)})
	build(t, to, map[string]string{"f": "old"})
	var archive bytes.Buffer
	Source{Path: from + "/f"}.Pack(&archive, nil)
	for _, size := range []int{0, 100, 2000} {
		err := Destination{Path: to, Name: "f"}.Unpack(bytes.NewReader(archive.Bytes()[:size]), nil)
		if got := contents(to); err == nil || !maps.Equal(got, map[string]string{"f": "old"}) {
			t.Errorf("%d bytes: %v, %q", size, err, got)
		}
	}
}

func TestTruncatedTreeIsAnError(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	build(t, from, map[string]string{"a": "x", "dir/b": "y"})
	var archive bytes.Buffer
	Source{Path: from}.Pack(&archive, nil)
	for size := 0; size <= archive.Len(); size += 256 {
		err := Destination{Path: to, Name: "."}.Unpack(iotest.DataErrReader(bytes.NewReader(archive.Bytes()[:size])), nil)
		if (err == nil) != (size == archive.Len()) {
			t.Errorf("%d of %d bytes: %v", size, archive.Len(), err)
		}
	}
}

// Whatever an archive holds, nothing outside the copy changes, and no link that it creates leads there.
func TestArchiveStaysInside(t *testing.T) {
	base, run := t.TempDir(), 0
	rapid.Check(t, func(rt *rapid.T) {
		run++
		dir := filepath.Join(base, fmt.Sprint(run))
		outside := map[string]string{"x/y/a": "keep", "x/a": "keep"}
		build(t, dir, outside)
		path := rapid.Custom(func(t *rapid.T) string {
			parts := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "a", "b", "b", "..", "."}), 1, 3).Draw(t, "parts")
			return rapid.SampledFrom([]string{"", "", "", "", dir + "/x/"}).Draw(t, "root") + strings.Join(parts, "/")
		})
		copied := filepath.Join(dir, "x/y/copy")
		for range 6 { // an invalid entry ends an archive, and later copies see the links of earlier ones
			var archive bytes.Buffer
			w := tar.NewWriter(&archive)
			w.WriteHeader(&tar.Header{Name: ".", Typeflag: tar.TypeDir})
			for range 4 {
				kind := rapid.SampledFrom([]byte{tar.TypeDir, tar.TypeSymlink, tar.TypeSymlink, tar.TypeReg, tar.TypeLink}).Draw(rt, "type")
				w.WriteHeader(&tar.Header{Name: path.Draw(rt, "name"), Linkname: path.Draw(rt, "target"), Typeflag: kind, Mode: 0o644})
			}
			w.Close()
			Destination{Path: dir + "/x/y", Name: "copy"}.Unpack(&archive, func(string) {})
		}
		for name := range contents(copied) {
			if target, err := filepath.EvalSymlinks(filepath.Join(copied, name)); err == nil && !strings.HasPrefix(target+"/", copied+"/") {
				rt.Fatalf("%s leads to %s", name, target)
			}
		}
		os.RemoveAll(copied)
		if got := contents(dir); !maps.Equal(got, outside) {
			rt.Fatalf("outside the copy: %q", got)
		}
	})
}

func TestStaysInside(t *testing.T) {
	for link, want := range map[[2]string]bool{
		{"a", "b"}: true, {"a", "..data/token"}: true, {"d/a", "../b"}: true, {"d/a", ".."}: true,
		{"a", ".."}: false, {"d/a", "../.."}: false, {"a", "self/.."}: false, {"d/a", "./../b"}: false, {"a", "/b"}: false,
	} {
		if got := staysInside(link[0], link[1]); got != want {
			t.Errorf("%q: got %t", link, got)
		}
	}
}
