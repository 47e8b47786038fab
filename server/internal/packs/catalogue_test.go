package packs

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/packs/packref"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// published returns a pack with versions, newest first. A version that ends in "!" is withdrawn.
func published(scope, name string, versions ...string) entry {
	e := entry{scope: scope, name: name}
	for _, v := range versions {
		version, withdrawn := strings.CutSuffix(v, "!")
		e.releases = append(e.releases, &berthv1.PackRelease{Pack: name, Version: version, Digest: "same", Withdrawn: withdrawn})
	}
	return e
}

var testCatalogue = catalogue{
	published(packref.Project, "beta", "1.0.0-rc.2", "1.0.0-rc.1"),
	published(packref.Builtin, "db", "1.0.0"),
	published(packref.Project, "db", "9.0.0"),
	published(packref.Cluster, "gone", "1.0.0!"),
	published(packref.Cluster, "shop", "2.0.0-rc.1", "1.11.0!", "1.10.0", "1.9.0"),
	published(packref.Project, "shop", "3.0.0!"),
}

func TestResolve(t *testing.T) {
	for text, want := range map[string]string{
		"shop": "cluster:shop@1.10.0", "shop@2.0.0-rc.1": "cluster:shop@2.0.0-rc.1", "beta": "project:beta@1.0.0-rc.2", "builtin:db": "builtin:db@1.0.0",
		"db": "several packs", "db@9.0.0": "several packs", "shop@1.11.0": "withdrawn", "project:shop": "withdrawn", "gone": "withdrawn",
		"shop@1.0.0": "no version", "cluster:db": "no pack",
	} {
		ref, _ := packref.Parse(text)
		e, r, err := testCatalogue.resolve(ref)
		got := e.ref(r).String()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || (err == nil) != strings.Contains(want, "@") {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func TestAdmitRelease(t *testing.T) {
	for text, allowed := range map[string]bool{
		"project:new@1.0.0": true, "project:db@9.1.0": true, "cluster:beta@1.0.0": true, "cluster:shop@1.9.1": true,
		"cluster:db@2.0.0": false, "project:gone@2.0.0": false, "cluster:shop@1.10.0": false, "cluster:shop@1.11.0": false,
	} {
		ref, _ := packref.Parse(text)
		if existing, err := testCatalogue.admit(ref.Scope, &berthv1.PackRelease{Pack: ref.Name, Version: ref.Version, Digest: "other"}); existing != nil || allowed != (err == nil) {
			t.Errorf("%s: got %v, %v", text, existing, err)
		}
	}
	var versions []string
	for i := range maxLiveReleases {
		versions = append(versions, fmt.Sprintf("1.0.%d", i))
	}
	full, next := catalogue{published(packref.Project, "a", versions...)}, &berthv1.PackRelease{Pack: "b", Version: "1.0.0", Digest: "other"}
	if _, err := full.admit(packref.Project, next); !problem.Is(err, problem.Exhausted) {
		t.Errorf("at the limit: got %v", err)
	}
	full[0].releases[0].Withdrawn = true
	if _, err := full.admit(packref.Project, next); err != nil {
		t.Errorf("after a withdrawal: got %v", err)
	}
}

func TestNewerVersion(t *testing.T) {
	for text, want := range map[string]string{
		"cluster:shop@1.9.0": "available 1.10.0 false", "cluster:shop@1.10.0": "current  false", "cluster:shop@1.11.0": "current  true",
		"builtin:db@1.0.0": "current  false", "builtin:db@0.9.0": "available 1.0.0 false", "db@0.1.0": "unknown  false",
		"project:beta@0.9.0": "current  false", "project:beta@1.0.0-rc.1": "available 1.0.0-rc.2 false", "cluster:gone@1.0.0": "current  true",
	} {
		ref, _ := packref.Parse(text)
		u := testCatalogue.updates(ref)
		if got := fmt.Sprintf("%s %s %t", u.GetPack(), u.GetVersion(), u.GetWithdrawn()); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
