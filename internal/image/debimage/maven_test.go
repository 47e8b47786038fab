package debimage

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func pinned(coordinates, content string) string {
	return fmt.Sprintf("%s@sha256:%x", coordinates, sha256.Sum256([]byte(content)))
}

func TestMaven(t *testing.T) {
	repository := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		switch q.URL.Path {
		case "/m2/org/example/lib/1.0/lib-1.0.jar", "/m2/org/example/lib/1.0/lib-1.0-linux.jar":
			_, _ = io.WriteString(w, path.Base(q.URL.Path))
		case "/m2/org/example/private/1.0/private-1.0.jar":
			w.WriteHeader(http.StatusForbidden)
		default:
			http.NotFound(w, q)
		}
	}))
	defer repository.Close()
	b := &Builder{MavenRepository: strings.Replace(repository.URL, "//", "//hidden:hidden@", 1) + "/m2/"}
	r := Request{Progress: func(*berthv1.BuildProgress) {}}
	download := func(artifacts ...string) ([]jar, error) {
		r.Maven = artifacts
		return b.downloadJARs(t.Context(), r, t.TempDir())
	}

	jars, err := download(pinned("org.example:lib:1.0", "lib-1.0.jar"), pinned("org.example:lib:1.0:linux", "lib-1.0-linux.jar"))
	check(t, err)
	l := &Layer{}
	l.Content, err = os.Create(filepath.Join(t.TempDir(), "layer"))
	check(t, err)
	defer l.Content.Close()
	check(t, l.write(t.Context(), nil, jars, r))
	archive, err := zstd.NewReader(io.NewSectionReader(l.Content, 0, l.Size))
	check(t, err)
	defer archive.Close()
	files := map[string]string{}
	check(t, eachEntry(archive, func(h *tar.Header, content io.Reader) error {
		data, err := io.ReadAll(content)
		files[h.Name] = string(data)
		return err
	}))
	for _, name := range []string{"lib-1.0.jar", "lib-1.0-linux.jar"} {
		if got := files["opt/maven/org.example."+name]; got != name {
			t.Errorf("the image has %q for %s", got, name)
		}
	}

	for coordinates, want := range map[string]string{"org.example:lib:1.0": "the checksum of", "org.example:lib:2.0": "has no JAR", "org.example:private:1.0": "403"} {
		if _, err := download(pinned(coordinates, "other")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", coordinates, err, want)
		}
	}
	if err := jars[0].download(t.Context(), b.MavenRepository, 5); !problem.Is(err, problem.Invalid) {
		t.Errorf("above the limit: got %v", err)
	}
	repository.Close()
	if _, err := download(pinned("org.example:lib:1.0", "")); !problem.Is(explain(err, "bookworm"), problem.Unavailable) || strings.Contains(err.Error(), "hidden") {
		t.Errorf("without the repository: got %v", err)
	}
}

func TestCheckMaven(t *testing.T) {
	java, one := []string{javaRuntime}, pinned("a.b:c_2.13:1.0-rc1", "1")
	check(t, Check(java, one))
	for _, maven := range [][]string{{"a:b:1"}, {pinned("a:b", "")}, {pinned("a:..:1", "")}, {pinned("a:b/c:1", "")}, {pinned("a:b:1?x", "")}, {one[:len(one)-1]}, {one, pinned("a.b:c_2.13:1.0-rc1", "2")}} {
		if err := Check(java, maven...); !problem.Is(err, problem.Invalid) {
			t.Errorf("Check(%q) = %v", maven, err)
		}
	}
	for _, release := range []string{"", "bookworm", "trixie"} {
		if got := ReleaseOf(Ref("trixie-a", release, java).String()); got != orDefault(release) || CheckRelease(release) != nil || CheckRelease("sid") == nil {
			t.Errorf("release %q: got %s", release, got)
		}
	}
	if Ref("a", "", java, one) == Ref("a", "", java) || Ref("a", "", java, one) == Ref("a", "", java, pinned("a.b:c_2.13:1.0-rc1", "2")) {
		t.Error("the name must depend on the artifacts and their checksums")
	}
}

func FuzzArtifact(f *testing.F) {
	f.Add(pinned("a.b:c:1.0:linux-x86_64", ""))
	f.Add(pinned("..:..:..", ""))
	f.Fuzz(func(t *testing.T, text string) {
		if all, err := parseArtifacts([]string{text}); err == nil && (path.Dir(all[0].imagePath()) != mavenDir || strings.Contains(text, "..")) {
			t.Errorf("%q is accepted as %q", text, all[0].imagePath())
		}
	})
}

func TestUpdates(t *testing.T) {
	var layer bytes.Buffer
	zw, err := zstd.NewWriter(&layer)
	check(t, err)
	root := newRootFS(zw)
	for name, version := range map[string]string{"old": "3.0.9-1", "tilde": "1.0-1~deb12u1", "epoch": "1:1.0", "same": "2", "newer": "1.10", "absent": "1"} {
		fmt.Fprintf(&root.status, "Package: %s\nVersion: %s\nDescription: x\n Version: 0\n\n", name, version)
	}
	check(t, root.finish())
	check(t, zw.Close())
	if _, err := Installed(bytes.NewReader(layer.Bytes()[:layer.Len()/2])); err == nil {
		t.Error("a truncated layer was accepted")
	}
	installed, err := Installed(&layer)
	check(t, err)
	var got []string
	for _, u := range installed.Updates(Versions{"old": "3.0.11-1", "tilde": "1.0-1", "epoch": "2.0", "same": "2", "newer": "1.9", "other": "1"}) {
		got = append(got, u.GetName()+" "+u.GetInstalled()+" "+u.GetAvailable())
	}
	if want := "old 3.0.9-1 3.0.11-1, tilde 1.0-1~deb12u1 1.0-1"; strings.Join(got, ", ") != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
