package ocirepo

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/problem"
)

// tarOf returns a tar file. Content that starts with "->" makes a symbolic link.
func tarOf(files map[string]string) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if target, ok := strings.CutPrefix(files[name], "->"); ok {
			w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: target})
			continue
		}
		w.WriteHeader(&tar.Header{Name: name, Size: int64(len(files[name]))})
		io.WriteString(w, files[name])
	}
	w.Close()
	return b.Bytes()
}

func open(files map[string]string, tag string) (Repository, string, error) {
	data := tarOf(files)
	return OpenArchive(bytes.NewReader(data), int64(len(data)), tag)
}

func entry(content, extra string) string {
	return fmt.Sprintf(`{"digest":%q,"size":%d%s}`, digest.FromString(content), len(content), extra)
}

func tagged(content, tag string) string {
	return entry(content, fmt.Sprintf(`,"annotations":{%q:%q}`, ocispec.AnnotationRefName, tag))
}

func indexOf(entries ...string) string {
	return `{"schemaVersion":2,"manifests":[` + strings.Join(entries, ",") + `]}`
}

func imageOf(config string) string { return `{"schemaVersion":2,"config":` + entry(config, "") + `}` }

func layout(index string, blobs ...string) map[string]string {
	files := map[string]string{"./index.json": index}
	for _, b := range blobs {
		files[blobPath(digest.FromString(b).String())] = b
	}
	return files
}

func TestLayoutSelectsAnImage(t *testing.T) {
	one, two := imageOf("1"), imageOf("2")
	signature := `{"schemaVersion":2,"config":` + entry("{}", "") + `,"subject":` + entry(one, "") + `}`
	both, sparse := layout(indexOf(tagged(one, "1"), tagged(two, "registry/app:2")), one, two), indexOf(entry(one, ""), entry(two, ""))
	corrupt := layout(indexOf(entry(one, "")))
	corrupt[blobPath(digest.FromString(one).String())] = two
	for name, tc := range map[string]struct {
		files     map[string]string
		tag, want string
	}{
		"the only image":        {layout(indexOf(entry(signature, ""), tagged(one, "a"), tagged(one, "b")), one, signature), "x", one},
		"by tag":                {both, "2", two},
		"ambiguous":             {both, "3", "contains 2 images"},
		"missing":               {layout(indexOf(entry(one, ""))), "x", "lacks"},
		"corrupt":               {corrupt, "x", "does not match its digest"},
		"not an image":          {map[string]string{"a": "b"}, "x", "neither"},
		"one of two platforms":  {layout(indexOf(entry(sparse, "")), sparse, two), "x", `"manifests":[{"mediaType":"",` + entry(two, "")[1:] + "]"},
		"both of two platforms": {layout(indexOf(entry(sparse, "")), sparse, one, two), "x", sparse},
	} {
		repo, reference, err := open(tc.files, tc.tag)
		got := fmt.Sprint(err)
		if err == nil {
			m, _ := repo.Manifest(t.Context(), reference)
			got = string(m.Data)
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}

func dockerArchive(layer string) map[string]string {
	return map[string]string{
		"manifest.json": `[{"Config":"c.json","Layers":["a/layer.tar","b/layer.tar"]}]`,
		"c.json":        fmt.Sprintf(`{"rootfs":{"diff_ids":[%[1]q,%[1]q]}}`+"\n", digest.FromString("the layer")),
		"a/layer.tar":   layer, "b/layer.tar": "->../a/layer.tar",
	}
}

func TestDockerArchive(t *testing.T) {
	files := dockerArchive("the layer")
	repo, reference, err := open(files, "x")
	if err != nil {
		t.Fatal(err)
	}
	m, _ := repo.Manifest(t.Context(), reference)
	c, err := m.Parse()
	if err != nil || len(c.Layers) != 2 || c.Config.Digest != digest.FromString(files["c.json"]) {
		t.Fatalf("%s: %v", m.Data, err)
	}
	data, err := ReadBlob(t.Context(), repo, string(c.Layers[1].Digest), 1000)
	if err != nil || digest.FromBytes(data) != c.Layers[1].Digest {
		t.Fatalf("%q: %v", data, err)
	}
	unzipped, _ := gzip.NewReader(bytes.NewReader(data))
	if data, _ = io.ReadAll(unzipped); string(data) != "the layer" {
		t.Errorf("the layer is %q", data)
	}
	if _, _, err := open(dockerArchive("the lawyer"), "x"); err == nil || !strings.Contains(err.Error(), "corrupt") {
		t.Errorf("a changed layer: %v", err)
	}
}

func TestRemote(t *testing.T) {
	image := imageOf("{}")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		switch _, password, _ := r.BasicAuth(); {
		case password != "secret":
			http.Error(w, "internal text", http.StatusUnauthorized)
		case strings.HasSuffix(r.URL.Path, "/absent"):
			http.Error(w, "internal text", http.StatusNotFound)
		case strings.HasSuffix(r.URL.Path, "/teapot"):
			http.Error(w, "internal text", http.StatusTeapot)
		default:
			io.WriteString(w, image)
		}
	}))
	defer server.Close()
	// Every name leads to the test's server.
	guard := func(t *http.Transport) *http.Transport {
		t.Proxy = nil
		t.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
		}
		return t
	}
	for _, tc := range []struct {
		image, password string
		plain           []string
		want            problem.Kind
	}{
		{"localhost:5000/app:1", "secret", nil, ""},
		{"localhost:5000/app:1", "wrong", nil, problem.Denied},
		{"localhost:5000/app:absent", "secret", nil, problem.NotFound},
		{"localhost:5000/app:teapot", "secret", nil, problem.Unavailable},
		{"localhost:5000/app@" + digest.FromString("other").String(), "secret", nil, problem.Unavailable},
		{"registry.localhost/app:1", "secret", nil, problem.Unavailable},
		{"registry.test/app:1", "secret", []string{"registry.test"}, ""},
	} {
		repo, reference, err := Remote(tc.image, Options{Username: "u", Password: tc.password, PlainHTTP: tc.plain, CertsDirs: []string{}, Guard: guard})
		if err == nil {
			_, err = repo.Manifest(t.Context(), reference)
		}
		if problem.KindOf(err) != tc.want || strings.Contains(fmt.Sprint(err), "internal text") {
			t.Errorf("%s: got %v, want %q", tc.image, err, tc.want)
		}
	}
}

func FuzzOpenArchive(f *testing.F) {
	f.Add(tarOf(dockerArchive("the layer")))
	f.Add(tarOf(layout(indexOf(tagged(imageOf("1"), "1")), imageOf("1"), "1")))
	f.Fuzz(func(t *testing.T, data []byte) {
		IsArchive(bytes.NewReader(data), int64(len(data)))
		repo, reference, err := OpenArchive(bytes.NewReader(data), int64(len(data)), "1")
		if err != nil {
			return
		}
		if m, err := repo.Manifest(t.Context(), reference); err != nil || m.Digest != reference {
			t.Errorf("the archive lacks its own image %s: %v", reference, err)
		}
	})
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(imageOf("1")), false)
	f.Add([]byte(indexOf(entry("1", ""))), true)
	f.Fuzz(func(t *testing.T, data []byte, isIndex bool) {
		c, err := NewManifest(map[bool]string{false: ocispec.MediaTypeImageManifest, true: ocispec.MediaTypeImageIndex}[isIndex], data).Parse()
		if err != nil {
			return
		}
		for _, d := range slices.Concat(c.Blobs(), c.Manifests) {
			if err := d.Digest.Validate(); err != nil {
				t.Errorf("accepted digest %q: %v", d.Digest, err)
			}
		}
	})
}
