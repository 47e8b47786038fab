package debimage

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// makePackage builds a package. A content that starts with "->" is the target of a symbolic link.
func makePackage(t *testing.T, name string, files map[string]string) string {
	if _, err := exec.LookPath("dpkg-deb"); err != nil {
		t.Skip("dpkg-deb is not installed")
	}
	dir := filepath.Join(t.TempDir(), name)
	files["DEBIAN/control"] = "Package: " + name + "\nVersion: 1\nArchitecture: all\nMaintainer: test\nDescription: test\n"
	for path, content := range files {
		path = filepath.Join(dir, path)
		check(t, os.MkdirAll(filepath.Dir(path), 0o755))
		if target, ok := strings.CutPrefix(content, "->"); ok {
			check(t, os.Symlink(target, path))
		} else {
			check(t, os.WriteFile(path, []byte(content), 0o755))
		}
	}
	if out, err := exec.Command("dpkg-deb", "--root-owner-group", "-Znone", "--build", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return dir + ".deb"
}

func TestRootFS(t *testing.T) {
	const extensions = "usr/share/postgresql/15/extension/"
	var archive bytes.Buffer
	root := newRootFS(&archive)
	for _, file := range []string{
		makePackage(t, "one", map[string]string{
			"bin/one": "1", "bin/loop": "->/usr/bin/loop", "usr/share/doc/one/README": "x", "usr/share/doc/one/copyright": "c",
			"DEBIAN/postinst": "#!/bin/sh\nupdate-alternatives --quiet --install /bin/tool tool /bin/one 5\n",
		}),
		makePackage(t, "two", map[string]string{
			"usr/bin/two": "2", "usr/bin/loop": "real", "usr/lib/jvm/17/bin/java": "j", "etc/passwd": "replaced",
			extensions + "postgis-3.control": "p", extensions + "uuid-ossp.control": "u",
			"DEBIAN/postinst": "#!/bin/sh\nupdate-alternatives --install \\\n /usr/bin/tool tool /usr/bin/two 50\n" +
				"update-alternatives --install /usr/bin/tool tool /usr/bin/absent 99\n",
		}),
	} {
		check(t, root.addPackage(t.Context(), file))
	}
	check(t, root.finish())

	got := map[string]string{}
	check(t, eachEntry(&archive, func(h *tar.Header, content io.Reader) error {
		data, err := io.ReadAll(content)
		if got[h.Name] = string(data); h.Typeflag == tar.TypeSymlink {
			got[h.Name] = "->" + h.Linkname
		}
		return err
	}))
	for name, want := range map[string]string{
		"bin": "->usr/bin", "usr/bin/one": "1", "bin/one": "", "usr/bin/loop": "real", "usr/bin/tool": "->/usr/bin/two",
		"usr/share/doc/one/README": "", "usr/share/doc/one/copyright": "c", "usr/bin/java": "->/usr/lib/jvm/17/bin/java", "etc/passwd": passwd,
		extensions + "postgis.control": "->/" + extensions + "postgis-3.control", extensions + "uuid.control": "",
	} {
		if got[name] != want {
			t.Errorf("%s is %q, want %q", name, got[name], want)
		}
	}
	if status := got["var/lib/dpkg/status"]; strings.Count(status, "Status: install ok installed") != 2 || !strings.Contains(status, "Package: two") {
		t.Errorf("dpkg's status is %q", status)
	}
}

func TestBadPackageFile(t *testing.T) {
	file := makePackage(t, "one", map[string]string{"usr/bin/one": strings.Repeat("1", 50000)})
	root := newRootFS(io.Discard)
	root.size = maxUnpacked - 100
	if err := root.addPackage(t.Context(), file); !errors.Is(err, errTooLarge) {
		t.Errorf("above the limit: got %v", err)
	}
	check(t, os.Truncate(file, 30000))
	if err := newRootFS(io.Discard).addPackage(t.Context(), file); err == nil {
		t.Error("a truncated package was accepted")
	}
}

func TestCheck(t *testing.T) {
	check(t, Check([]string{"g++", "postgresql-15", "libblas3.1"}))
	for _, packages := range [][]string{nil, {"-o"}, {"curl-"}, {"curl=1"}, {"a b"}, {"./x.deb"}, {"?name(x)"}, {"Curl"}, slices.Repeat([]string{"curl"}, 65)} {
		if err := Check(packages); !problem.Is(err, problem.Invalid) {
			t.Errorf("Check(%q) = %v", packages, err)
		}
	}
	if Ref("a", "", []string{"jq", "curl", "jq"}) != Ref("a", "", []string{"curl", "jq"}) || Ref("a", "", []string{"jq"}) == Ref("a", "", []string{"curl"}) {
		t.Error("the name must depend on the set of packages, and only on that")
	}
}

// TestBuild downloads from the host's mirror.
func TestBuild(t *testing.T) {
	suite.Full(t)
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skip("apt-get is not installed")
	}
	b := NewBuilder(filepath.Join(t.TempDir(), "scratch"), t.TempDir())
	build := func(ctx context.Context, packages ...string) (l *Layer, downloaded bool, err error) {
		l, err = b.Build(ctx, Request{Packages: packages, Arch: runtime.GOARCH, Progress: func(p *berthv1.BuildProgress) {
			downloaded = downloaded || p.GetStep() == "downloading"
		}})
		if err == nil {
			l.Content.Close()
		}
		return l, downloaded, err
	}
	if _, _, err := build(t.Context(), "jq", "berth-no-such-package"); !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), "berth-no-such-package") {
		t.Errorf("an unknown package: got %v", err)
	}
	first, downloaded, err := build(t.Context(), "jq")
	if err != nil || !downloaded {
		t.Fatalf("the first build: downloaded %t, error %v", downloaded, err)
	}
	if _, downloaded, err := build(t.Context(), "jq"); err != nil || downloaded {
		t.Errorf("a cached layer: downloaded %t, error %v", downloaded, err)
	}
	check(t, os.Truncate(b.layerPath(first), 1000))
	if again, downloaded, err := build(t.Context(), "jq"); err != nil || !downloaded || again.Digest != first.Digest {
		t.Errorf("a corrupt cache: got %+v, downloaded %t, error %v; want the digest %s", again, downloaded, err, first.Digest)
	}
	if _, err := os.Stat(b.scratch); !os.IsNotExist(err) {
		t.Errorf("the scratch directory remains: %v", err)
	}
}

func FuzzAlternatives(f *testing.F) {
	f.Add("update-alternatives --install /bin/nc nc /bin/nc.openbsd 50 --slave /bin/netcat netcat /bin/nc.openbsd")
	f.Add("update-alternatives --install /../.. x /../../etc/passwd -1")
	f.Fuzz(func(t *testing.T, script string) {
		for _, a := range parseAlternatives(script) {
			if !filepath.IsLocal(a.link) {
				t.Errorf("the link %q is outside the image", a.link)
			}
		}
	})
}
