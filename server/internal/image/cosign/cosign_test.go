package cosign

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/internal/image/imagekind"
	"github.com/berthd/berth/server/internal/image/cosign/cosigntest"
)

const all = Signature | SBOM | Vulnerabilities

// recording is what cosign wrote to a registry in each of its formats, for the tag "1".
type recording struct {
	Key           string
	Tags, Bundles cosigntest.Repository
}

func recorded(t testing.TB) (r recording) {
	data, err := os.ReadFile("testdata/cosign-3.0.4.json")
	if err != nil || json.Unmarshal(data, &r) != nil {
		t.Fatal("cannot read the recording: ", err)
	}
	return r
}

// signed counts the attachments that a key has signed for the image, by kind.
func signed(t *testing.T, repo cosigntest.Repository, image string, kinds Kind, key crypto.PublicKey) map[Kind]int {
	t.Helper()
	counts := map[Kind]int{}
	if err := Walk(t.Context(), repo, image, kinds, func(a *Attachment) {
		if a.SignedBy(key) && !a.Foreign {
			counts[a.Kind]++
		}
	}); err != nil {
		t.Fatal(err)
	}
	return counts
}

func TestOutputOfCosign(t *testing.T) {
	r := recorded(t)
	key, err := imagekind.ParseImageKey(r.Key)
	if err != nil {
		t.Fatal(err)
	}
	other, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	for format, repo := range map[string]cosigntest.Repository{"tags": r.Tags, "bundles": r.Bundles} {
		image, err := Resolve(t.Context(), repo, "1")
		if err != nil {
			t.Fatal(err)
		}
		if got := signed(t, repo, image, all, key); !maps.Equal(got, map[Kind]int{Signature: 1, SBOM: 3, Vulnerabilities: 1}) {
			t.Errorf("%s: verified %v", format, got)
		}
		if got := signed(t, repo, image, Vulnerabilities, key); !maps.Equal(got, map[Kind]int{Vulnerabilities: 1}) {
			t.Errorf("%s: asked for reports, and verified %v", format, got)
		}
		if got := signed(t, repo, image, all, other.Public()); len(got) > 0 {
			t.Errorf("%s: another key verified %v", format, got)
		}
		second := repo.Push("2", "other")
		for _, suffix := range []string{"", ".sig", ".att"} {
			repo["sha256-"+second[7:]+suffix] = repo["sha256-"+image[7:]+suffix]
		}
		if got := signed(t, repo, second, all, key); len(got) > 0 {
			t.Errorf("%s: attachments that were copied to another image verified %v", format, got)
		}
	}
}

func TestKeyTypes(t *testing.T) {
	p384, _ := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	rsaKey, _ := rsa.GenerateKey(rand.Reader, 2048)
	_, edKey, _ := ed25519.GenerateKey(rand.Reader)
	keys := []crypto.Signer{p384, rsaKey, edKey}
	for i, key := range keys {
		repo := cosigntest.Repository{}
		image := repo.Push("1", "x")
		repo.Attach(image, "application/vnd.dev.sigstore.bundle.v0.3+json", "not JSON")
		repo.Attest(key, image, cosigntest.Statement(image, cosigntest.Sign, "{}"))
		repo.Attest(key, image, `{"_type": "https://in-toto.io/Statement/v1", "predicateType": "`+cosigntest.Sign+`"}`) // no subject
		for j, verifier := range keys {
			if got := signed(t, repo, image, all, verifier.Public())[Signature]; (got == 1) != (i == j) || got > 1 {
				t.Errorf("%T verified %d signatures of %T", verifier, got, key)
			}
		}
	}
}

func TestWalkPlatforms(t *testing.T) {
	repo := cosigntest.Repository{}
	amd64, arm64 := repo.Push("amd64", "a"), repo.Push("arm64", "b")
	repo.Attach(amd64, "application/spdx+json", `"attached"`)
	buildkit := `{"layers": [` + repo.Put(inTotoType, cosigntest.Statement(arm64, cosigntest.SPDX, `["built"]`)) + `]}`
	repo.Put("", buildkit)
	index := fmt.Sprintf(`{"manifests": [{"digest": %q}, {"digest": %q}, {"digest": %q, "annotations": {"vnd.docker.reference.digest": %[2]q}}]}`,
		amd64, arm64, cosigntest.Digest(buildkit))
	repo.Put("", index)
	got := ""
	err := WalkPlatforms(t.Context(), repo, cosigntest.Digest(index), SBOM, func(a *Attachment) { got += fmt.Sprint(string(a.Content), a.Foreign) })
	if want := `"attached"false["built"]false`; err != nil || got != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func TestLimits(t *testing.T) {
	repo := cosigntest.Repository{}
	image := repo.Push("1", "x")
	tag, layer := "sha256-"+image[7:]+".sbom", repo.Put("text/spdx+json", "{}")
	for want, layers := range map[string]string{
		"the limit is 64 MiB": strings.Replace(layer, `"size": 2`, `"size": 70000000`, 1),
		"exceed 512":          strings.Repeat(layer+",", maxReads) + layer,
	} {
		repo[tag] = `{"layers": [` + layers + `]}`
		if err := Walk(t.Context(), repo, image, SBOM, func(*Attachment) {}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// No input is accepted as signed by a key that has signed nothing.
func FuzzAttachment(f *testing.F) {
	r := recorded(f)
	for _, repo := range []cosigntest.Repository{r.Tags, r.Bundles} {
		for _, content := range repo {
			f.Add([]byte(content))
		}
	}
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, parse := range []func([]byte, ocispec.Descriptor) *Attachment{parseSimpleSigning, parseBundle, parseEnvelope} {
			if a := parse(data, ocispec.Descriptor{}); a != nil && (a.subjects == nil || a.SignedBy(key.Public())) {
				t.Errorf("accepted %+v", a)
			}
		}
	})
}
