package apply_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
)

func newGenerator(seed uint64) generator { return generator{rand.New(rand.NewPCG(seed, 0))} }

// TestGeneratorCoversEveryKind fails for a new kind whose example needs something that the generator lacks.
func TestGeneratorCoversEveryKind(t *testing.T) {
	missing, g := generatedKinds(), newGenerator(1)
	for i := 0; i < 50 && len(missing) > 0; i++ {
		for _, r := range g.configuration(g.choose()) {
			missing = slices.DeleteFunc(missing, func(k resource.Definition) bool { return k.About().Name == r.GetKind() })
		}
	}
	for _, kind := range missing {
		t.Errorf("no configuration has the kind %s; add a case to generator.fields", kind.About().Name)
	}
}

// TestSeededConfigurations changes random configurations into each other with one apply, with and without
// pruning, and rebuilds each in an empty cluster from its export.
func TestSeededConfigurations(t *testing.T) {
	for seed := range uint64(suite.Size(1, 25)) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			g, c := newGenerator(seed), newCluster(t).withNode()
			var config configuration
			for round := range suite.Size(3, 5) {
				prune := round%2 == 0
				if prune {
					config = g.configuration(g.choose())
				} else {
					config = g.variation(config)
				}
				file := g.file(config) + newGenerator(seed<<8+uint64(round)).volumes(round)
				written, err := c.try(file, prune)
				if err != nil {
					before, _ := c.export(jobspec.HCL)
					t.Fatalf("round %d: %v %v\nfrom:\n%s\nto:\n%s", round, err, problem.From(err).Causes, before, file)
				}
				t.Logf("round %d wrote %v", round, written)
				c.checkReached(file, prune)
				syntax := []jobspec.Syntax{jobspec.HCL, jobspec.YAML, jobspec.JSON}[round%3]
				t.Run("rebuild", func(t *testing.T) { c.checkRebuilds(newCluster(t).withNode(), syntax) })
			}
		})
	}
}

// checkReached checks that the cluster has the file's objects, and after pruning only those.
func (c *cluster) checkReached(file string, pruned bool) {
	c.Helper()
	changes := c.read(file)
	set, err := c.OpenSet(c.Context(), "all", changes)
	c.must(err)
	if left := set.Prunable(); pruned && len(left) > 0 {
		c.Errorf("%s was not pruned", left[0].ID)
	}
	if written := c.apply(file); len(written) > 0 {
		c.Errorf("a second apply wrote %v", written)
	}
}

// checkRebuilds checks that the cluster's export changes nothing in it, and makes an empty cluster its equal.
func (c *cluster) checkRebuilds(empty *cluster, syntax jobspec.Syntax) {
	empty.Helper()
	source := *c
	source.T = empty.T
	want, _ := source.export(syntax)
	if written := source.apply(want); len(written) > 0 {
		empty.Errorf("the export changed %v in its own cluster", written)
	}
	empty.apply(want)
	for _, o := range empty.objects() {
		if kind := resource.Lookup(o.Kind); kind != nil && kind.About().OneTime {
			empty.Errorf("the export repeated %s", o.ID)
		}
	}
	withoutVariables := func(c *cluster) string { // they have no values, so only packs create them
		objects := slices.DeleteFunc(c.objects(), func(o *apply.Object) bool { return o.Kind == "var" })
		text, _ := c.exportOf(objects, jobspec.HCL)
		return text
	}
	if diff := cmp.Diff(withoutVariables(&source), withoutVariables(empty)); diff != "" {
		empty.Errorf("the rebuilt cluster differs (-original +rebuilt):\n%s", diff)
	}
}
