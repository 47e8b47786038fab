package nvidia

import (
	"fmt"
	"testing"
)

// testNVLinkDomain is part of TestNVML. inject sets a control file of the test library, and polls.
func testNVLinkDomain(t *testing.T, p *Provider, inject func(name string, value int) string) {
	const inProgress, completed = 2, 3
	check := func(when, want string) {
		t.Helper()
		if got := fmt.Sprintln(p.NVLinkDomain()); got != want+"\n" {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}
	setAll := func(name string, value int) {
		for gpu := range 8 {
			inject(fmt.Sprint(name, gpu), value)
		}
	}
	setAll("fabric", inProgress)
	check("before Fabric Manager has started", " false")
	setAll("clique", 32766)
	setAll("fabric", completed)
	check("without a cluster UUID", " true")
	inject("cluster", 0xa0)
	const domain = "a0a1a2a3-a4a5-a6a7-a8a9-aaabacadaeaf.32766 true"
	check("in a cluster", domain)
	inject("clique3", 7)
	check("in two cliques", " true")
	inject("fabric3", inProgress)
	check("while one GPU rejoins", domain)
	inject("cluster", 0)
	setAll("fabric", completed)
	check("after leaving the cluster", " true")
}
