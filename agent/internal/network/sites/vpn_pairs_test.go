package sites

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestPairs(t *testing.T) {
	pairs := pairsOf([]string{"10.1.0.0/24", "10.2.0.0/24"}, []string{"10.8.0.0/24", "10.9.0.0/24", "fd77::/64"})
	const first = "site 10.1.0.0/24 10.8.0.0/24"
	const three = first + ";pair1 10.1.0.0/24 10.9.0.0/24;pair2 10.2.0.0/24 10.8.0.0/24"
	for name, c := range map[string]struct {
		children, missing string
		queued            []string
		want              error
	}{
		"one child for all": {children: "site 10.1.0.0/24,10.2.0.0/24 10.8.0.0/24,10.9.0.0/24"},
		"a child for each":  {children: three + ";pair3 10.2.0.0/24 10.9.0.0/24"},
		"first pair only":   {children: first, missing: "pair1 pair2 pair3", want: errNarrowed},
		"every subnet":      {children: three, missing: "pair3", want: errNarrowed},
		"negotiating":       {children: first, queued: []string{"CHILD_CREATE"}, want: errNarrowed},
		"smaller subnet":    {children: three + ";site 10.2.0.0/25 10.9.0.0/24", want: errNarrowed},
		"one port":          {children: three + ";pair3 10.2.0.0/24[tcp/80] 10.9.0.0/24", want: errNarrowed},
	} {
		sa := ikeSA{State: "ESTABLISHED", Cipher: "AES_CBC", Queued: c.queued, Children: map[string]childSA{}}
		for i, text := range strings.Split(c.children, ";") {
			f := strings.Fields(text)
			sa.Children[fmt.Sprint(i)] = childSA{Name: f[0], State: "INSTALLED", Local: strings.Split(f[1], ","), Remote: strings.Split(f[2], ",")}
		}
		if got := strings.Join(missingChildren([]ikeSA{sa}, pairs), " "); got != c.missing {
			t.Errorf("%s: missing %q, want %q", name, got, c.missing)
		}
		report := &berthv1.SiteReport{}
		if err := summarize([]ikeSA{sa}, pairs, report); !errors.Is(err, c.want) || !report.GetUp() {
			t.Errorf("%s: got %v and up = %t, want %v", name, err, report.GetUp(), c.want)
		}
	}
	if got := missingChildren([]ikeSA{{State: "ESTABLISHED"}}, pairs); got != nil {
		t.Errorf("a tunnel that is down gets %v", got)
	}
}
