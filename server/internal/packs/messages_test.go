package packs

import (
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCatalogueInstallsWithoutWarnings(t *testing.T) {
	warnings := func(name, source string) (reported []string) {
		p, err := pack.Builtin(name)
		if err != nil {
			t.Fatal(err)
		}
		described, err := p.Describe(pack.Input{})
		if err != nil {
			t.Fatal(err)
		}
		in := pack.Input{Values: map[string]string{}}
		for variable, value := range map[string]string{"replicas": "3", "pool": "shared"} {
			if _, ok := described.Effective[variable]; ok {
				in.Values[variable] = value
			}
		}
		if slices.ContainsFunc(described.Info.GetVariables(), (*berthv1.PackVariable).GetRequired) {
			return nil
		}
		r, err := p.Render(in)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		s, err := (&Manager{}).open("default", "example", func(p *berthv1.PackProgress) { reported = append(reported, p.GetMessage()) })
		if err != nil {
			t.Fatal(err)
		}
		defer s.api.Close()

		changes, err := s.cluster.Changes(r.Documents)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range changes {
			if job, ok := c.Spec().(*berthv1.Job); ok {
				c.Warnings = jobspec.Warnings(job)
				(&deployment{session: s, source: source}).warn(c)
			}
		}
		return reported
	}
	for _, name := range pack.Catalogue() {
		for _, w := range warnings(name, sourceCatalogue) {
			if !strings.Contains(w, "has no checksum") { // the user supplies the checksums of kubernetes
				t.Errorf("%s: %s", name, w)
			}
		}
	}
	if len(warnings("redis", "./redis")) == 0 {
		t.Error("the author of a pack got no warning")
	}
}
