package rbd

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// listing returns snapshots as rbd lists them. A word that is not a kind of mirror snapshot is the ID of a round.
func listing(t *testing.T, words string) (all []listedSnapshot) {
	const origin = `, "primary_mirror_uuid": "b09a86b3"`
	mirrors := map[string]string{
		"primary": `"primary", "complete": true`, "sent": `"primary", "complete": true, "mirror_peer_uuids": ["us"]`,
		"demoted": `"demoted", "complete": true`,
		"copied":  `"non-primary", "complete": true` + origin, "copying": `"non-primary", "complete": false` + origin,
		"offered": `"demoted", "complete": true` + origin, "offering": `"demoted", "complete": false` + origin,
	}
	var entries []string
	for _, word := range strings.Fields(words) {
		entry := `{"name": "` + berthv1.RoundPrefix + word + `", "namespace": {"type": "user"}}`
		if state := mirrors[word]; state != "" {
			entry = `{"name": ".mirror", "namespace": {"type": "mirror", "state": ` + state + `}}`
		}
		entries = append(entries, entry)
	}
	if err := json.Unmarshal([]byte("["+strings.Join(entries, ",")+"]"), &all); err != nil {
		t.Fatal(err)
	}
	return all
}

func TestMirrorState(t *testing.T) {
	for _, c := range []struct {
		snapshots  string
		nonPrimary bool
		state      berthv1.MirrorImage_State
		hasRound   bool
	}{
		{"", true, berthv1.MirrorImage_following, false},
		{"1 copied 2", true, berthv1.MirrorImage_following, false},
		{"1 copied 2 copying", true, berthv1.MirrorImage_following, false},
		{"1 2 copied", true, berthv1.MirrorImage_following, true},
		{"2 copied 3 copying", true, berthv1.MirrorImage_following, true},
		{"2 copied offering", true, berthv1.MirrorImage_following, true},
		{"2 offered", true, berthv1.MirrorImage_offered, true},
		{"1 offered 2 copying", true, berthv1.MirrorImage_following, false},
		{"2 primary demoted", true, berthv1.MirrorImage_demoted, true},
		{"2 offered primary", false, berthv1.MirrorImage_writable, true},
		{"2.user", false, berthv1.MirrorImage_writable, false},
	} {
		if got := mirrorState(c.nonPrimary, listing(t, c.snapshots), berthv1.RoundPrefix+"2"); got.GetState() != c.state || got.GetHasRound() != c.hasRound {
			t.Errorf("%q: got %v, want %v with round %t", c.snapshots, got, c.state, c.hasRound)
		}
	}
}

func TestSentTo(t *testing.T) {
	for snapshots, want := range map[string]bool{"1 sent": true, "primary 1 sent 2": true, "sent 1 primary": false, "1": false} {
		if all := listing(t, snapshots); sentTo(all, "us") != want || sentTo(all, "asia") {
			t.Errorf("%q: want %t for us, and false for another peer", snapshots, want)
		}
	}
}

func TestObsoleteRounds(t *testing.T) {
	rounds := func(words string) (ids []string) {
		for _, word := range strings.Fields(words) {
			ids = append(ids, berthv1.RoundPrefix+word)
		}
		return ids
	}
	for _, c := range [][3]string{{"1 2 primary", "2", "1"}, {"1 2 3 4", "1 3", "2"}, {"1 2 3", "1", ""}, {"1 1.user 2", "", "1 2"}} {
		if got := obsoleteRounds(listing(t, c[0]), rounds(c[1])); !slices.Equal(got, rounds(c[2])) {
			t.Errorf("%q, keeping %q: got %v, want %q", c[0], c[1], got, c[2])
		}
	}
}

func TestPeerSiteStaysText(t *testing.T) {
	b, err := New(storage.Pool{Name: "p", Spec: &berthv1.StoragePool{Rbd: &berthv1.RBDPool{Monitors: []string{"192.0.2.1"}}}})
	if err != nil {
		t.Fatal(err)
	}
	for name, edit := range map[string]func(*berthv1.MirrorSite){
		"valid":    func(*berthv1.MirrorSite) {},
		"path":     func(s *berthv1.MirrorSite) { s.Name = "../x" },
		"own name": func(s *berthv1.MirrorSite) { s.Name = localCluster },
		"flag":     func(s *berthv1.MirrorSite) { s.User = "-x" },
		"pool":     func(s *berthv1.MirrorSite) { s.Pool = "other" },
		"line":     func(s *berthv1.MirrorSite) { s.Monitors[0] = "a\r[client]" },
		"key":      func(s *berthv1.MirrorSite) { s.Key = "AQ==\nlog_file = x" },
	} {
		site := &berthv1.MirrorSite{Name: "eu", User: "peer", Pool: "rbd", Monitors: []string{"[2001:db8::1]:3300"}, Key: "AQ=="}
		edit(site)
		if _, err := b.peerBackend(site); (err == nil) != (name == "valid") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
