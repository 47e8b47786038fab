package imagepolicy

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/image/imagekind"
	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/cosign/cosigntest"
)

const web = "registry.test/shop/web"

type fixture struct {
	*Checker
	t     *testing.T
	store *state.Store
	fsm   *fsm.FSM
	index uint64
	repo  cosigntest.Repository
	// serve is what Open returns, and opened counts its calls.
	serve  ocirepo.Repository
	opened chan struct{}
	keys   map[string]crypto.Signer
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, store: state.New(), repo: cosigntest.Repository{}, keys: map[string]crypto.Signer{}, opened: make(chan struct{}, 1000)}
	f.serve, f.fsm = f.repo, fsm.New(f.store, func(err error) { t.Error(err) })
	for _, name := range []string{"ci", "qa", "rival"} {
		f.keys[name], _ = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	}
	f.Checker = New(Config{
		Log:     slog.New(slog.DiscardHandler),
		Decrypt: func(_ *state.View, v *berthv1.Variable) (*berthv1.Variable, error) { return v, nil },
		Open: func(string, ocirepo.Options) (ocirepo.Repository, string, error) {
			f.opened <- struct{}{}
			return f.serve, "", nil
		},
	})
	f.apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c"}}
	})
	return f
}

func (f *fixture) apply(set func(*berthv1.LogEntry)) {
	f.t.Helper()
	data, err := fsm.Encode(fsm.NewEntry(time.Now(), set))
	f.index++
	if r := f.fsm.Apply(&raft.Log{Index: f.index, Type: raft.LogCommand, Data: data}).(fsm.Result); err != nil || r.Err != nil {
		f.t.Fatal(err, r.Err)
	}
}

// policy stores the policy "p" with the fields in JSON and the named keys.
func (f *fixture) policy(fields string, keys ...string) {
	f.t.Helper()
	p := &berthv1.ImagePolicy{}
	if err := protojson.Unmarshal([]byte("{"+fields+"}"), p); err != nil {
		f.t.Fatal(err)
	}
	for _, name := range keys {
		p.Keys = append(p.Keys, &berthv1.ImageKey{Name: name, PublicKey: cosigntest.PEM(f.keys[name])})
	}
	if _, err := imagekind.ImagePolicy.Check(p); err != nil {
		f.t.Fatal(err)
	}
	f.apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
			Ref: imagekind.ImagePolicy.Ref("", "p"), Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(p)}},
		}}
	})
}

func (f *fixture) attest(key, image, predicateType, predicate string) {
	f.repo.Attest(f.keys[key], image, cosigntest.Statement(image, predicateType, predicate))
}

// jobOf returns a job with one task, which runs an image or, for "driver:NAME", another driver.
func jobOf(image string) *berthv1.Job {
	t := &berthv1.Task{Name: "t", Driver: "container", Config: &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue(image)}}}
	if driver, ok := strings.CutPrefix(image, "driver:"); ok {
		t.Driver = driver
	}
	return &berthv1.Job{Name: "j", Namespace: "default", Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{t}}}}
}

// outcome returns "KIND: ERROR", or the admitted image followed by the warnings.
func (f *fixture) outcome(job *berthv1.Job, o Options) string {
	admitted, warnings, err := f.Admit(f.t.Context(), f.store.View(), job, o)
	if err != nil {
		return fmt.Sprint(problem.KindOf(err), ": ", err, problem.From(err).Causes)
	}
	return fmt.Sprint("admitted ", admitted.GetGroups()[0].GetTasks()[0].GetConfig().GetFields()["image"].GetStringValue(), " ", warnings)
}

func (f *fixture) admits(image, as string) {
	f.t.Helper()
	if got := f.outcome(jobOf(image), Options{}); got != "admitted "+as+" []" {
		f.t.Errorf("%s: got %q, want it admitted as %s", image, got, as)
	}
}

func (f *fixture) refuses(image, reason string) {
	f.t.Helper()
	if got := f.outcome(jobOf(image), Options{}); !strings.HasPrefix(got, "denied") || !strings.Contains(got, reason) {
		f.t.Errorf("%s: got %q, want it denied with %q", image, got, reason)
	}
}

func TestRulesWithoutARegistry(t *testing.T) {
	f := newFixture(t)
	f.admits(web, web)
	f.policy(`"namespaces": ["other"], "digests": "pin"`)
	f.admits(web, web)
	f.policy(`"registries": ["registry.test/shop", "docker.io/library"], "exempt_drivers": ["qemu"]`)
	for _, image := range []string{web, "nginx", "REGISTRY.test:443/shop/a/b:1", "index.docker.io/library/redis", "driver:qemu"} {
		f.admits(image, image)
	}
	for _, image := range []string{"registry.test/shopping/web", "registry.test.evil.test/shop/web", "registry.test:5000/shop/web", "shop/web"} {
		f.refuses(image, "not in an allowed registry")
	}
	f.refuses(web+":${BERTH_META_tag}", "interpolated")
	f.refuses("docker-archive:latest", "archive")
	f.refuses("driver:exec", `driver "exec"`)
	f.policy(`"digests": "require", "images": ["registry.test"]`)
	f.refuses(web+":1", "has no digest")
	f.refuses("${BERTH_META_image}", "interpolated")
	for _, image := range []string{web + "@" + cosigntest.Digest(""), "nginx", "driver:exec"} {
		f.admits(image, image)
	}
	f.policy(`"registries": ["other.test"], "signature": {}`, "ci")
	f.refuses(web, "not in an allowed registry")
	if n := len(f.opened); n > 0 {
		t.Errorf("opened %d repositories", n)
	}
}

func TestPinImages(t *testing.T) {
	f := newFixture(t)
	first := f.repo.Push("latest", "a")
	for image, want := range map[string]string{
		web:                  "admitted " + web + "@" + first + " []",
		web + ":2@" + first:  "admitted " + web + ":2@" + first + " []",
		web + ":2":           "not_found: job.groups[g].tasks[t].config.image: cannot pin image",
		"oci-archive:/a.tar": "invalid: ",
	} {
		job := jobOf(image)
		job.PinImages = true
		if got := f.outcome(job, Options{}); !strings.HasPrefix(got, want) || subjectOf(job, job.Groups[0].Tasks[0]).image != image {
			t.Errorf("%s: got %q, want %q and an unchanged argument", image, got, want)
		}
	}
}

func TestSignatures(t *testing.T) {
	f := newFixture(t)
	image, other := f.repo.Push("1", "a"), f.repo.Push("2", "b")
	f.policy(`"signature": {"threshold": 2}`, "ci", "qa")
	f.attest("ci", image, cosigntest.SPDX, `{}`) // an attestation is not a signature
	f.refuses(web+":1", "has no signature")
	f.attest("rival", image, cosigntest.Sign, "{}")
	f.refuses(web+":1", "accepted key (ci, qa)")
	f.repo.Attest(f.keys["ci"], image, cosigntest.Statement(other, cosigntest.Sign, "{}"))
	f.refuses(web+":1", "for another image")
	f.attest("ci", image, cosigntest.Sign, "{}")
	f.attest("ci", image, cosigntest.Sign, "{}")
	f.refuses(web+":1", "only ci signed it")
	f.attest("qa", image, cosigntest.Sign, "{}")
	f.admits(web+":1", web+":1@"+image)

	f.repo.Push("1", "b") // the tag moves
	f.refuses(web+":1", other)
	f.admits(web+":1@"+image, web+":1@"+image)
	f.refuses(web+"@"+other, "has no signature")

	f.policy(`"mode": "audit", "signature": {}`, "ci")
	f.admits(web+":2", web+":2")
	f.policy(`"mode": "warn", "signature": {}`, "ci")
	if got := f.outcome(jobOf(web+":2"), Options{}); !strings.HasPrefix(got, "admitted "+web+":2@"+other) || !strings.Contains(got, "has no signature") {
		t.Errorf("warn: %s", got)
	}
}

func report(at time.Time, id, severity string) string {
	return fmt.Sprintf(`{"metadata": {"scanFinishedOn": %q}, "scanner": {"result": {"SchemaVersion": 2,
		"Results": [{"Vulnerabilities": [{"VulnerabilityID": %q, "PkgName": "zlib", "Severity": %q}]}]}}}`, at.Format(time.RFC3339), id, severity)
}

func TestAttestations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it starts on 2000-01-01
		f := newFixture(t)
		image := f.repo.Push("1", "a")
		ref := web + "@" + image
		f.policy(`"sbom": {"keys": ["ci"]}, "vulnerabilities": {"keys": ["qa"], "max_age": "259200s", "exceptions": [
			{"id": "CVE-1", "expires": "2000-01-03"}, {"id": "CVE-2", "expires": "2001-01-01", "images": ["registry.test/other"]}]}`, "ci", "qa")
		scan := func(id, severity string) {
			time.Sleep(time.Minute)
			f.attest("qa", image, cosigntest.Vuln, report(time.Now(), id, severity))
		}
		const document = `{"spdxVersion": "SPDX-2.3"}`
		f.repo.Attach(image, "text/spdx+json", document)
		f.attest("qa", image, cosigntest.SPDX, document)
		f.refuses(ref, "accepted key (ci)")
		f.attest("ci", image, cosigntest.SPDX, `{}`)
		f.refuses(ref, "not SPDX 2 or CycloneDX")
		f.attest("ci", image, cosigntest.SPDX, document)
		f.refuses(ref, "has no vulnerability report")
		f.attest("qa", image, cosigntest.Vuln, `{"scanner": {"result": {"findings": 7}}}`)
		f.refuses(ref, "format of Trivy or Grype")
		scan("CVE-2", "MEDIUM")
		f.admits(ref, ref)
		scan("CVE-2", "HIGH")
		f.attest("qa", image, cosigntest.Vuln, report(time.Now().Add(-time.Hour), "CVE-2", "LOW"))
		f.attest("ci", image, cosigntest.Vuln, report(time.Now().Add(time.Hour), "CVE-2", "LOW"))
		f.refuses(ref, "CVE-2 in zlib (high)")
		scan("CVE-3", "UNKNOWN")
		f.refuses(ref, "CVE-3 in zlib (unrated)")
		scan("cve-1", "CRITICAL")
		f.admits(ref, ref)
		time.Sleep(48 * time.Hour)
		f.refuses(ref, "its exception expired at 2000-01-03")
		time.Sleep(25 * time.Hour)
		f.refuses(ref, "older than 72h")
	})
}

// silent is a registry that never responds.
type silent struct{ cosigntest.Repository }

func (silent) Manifest(ctx context.Context, _ string) (*ocirepo.Manifest, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestUnreachableRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		image := f.repo.Push("1", "a")
		ref := web + "@" + image
		f.attest("ci", image, cosigntest.Sign, "{}")
		f.policy(`"signature": {}`, "ci")
		f.admits(ref, ref)
		f.serve = silent{}
		for _, c := range []struct {
			image  string
			cached bool
			want   string
		}{
			{ref, true, "admitted"}, {ref, false, "unavailable"}, {web + ":1", true, "unavailable"}, {web + ":1", false, "unavailable"},
			{ref, true, "unavailable"}, // three timeouts have passed
		} {
			if got := f.outcome(jobOf(c.image), Options{Cached: c.cached}); !strings.HasPrefix(got, c.want) {
				t.Errorf("%+v: got %s", c, got)
			}
		}
		f.policy(`"mode": "warn", "signature": {}`, "ci")
		if got := f.outcome(jobOf(web+":1"), Options{}); !strings.HasPrefix(got, "admitted "+web+":1 [") || !strings.Contains(got, "did not respond") {
			t.Errorf("warn: %s", got)
		}
	})
}

func TestStoreImageOfAnotherNamespace(t *testing.T) {
	f := newFixture(t)
	f.policy(`"digests": "pin"`)
	f.refuses(berthv1.StoreRegistry+"/rival/web:1", "another namespace")
}
