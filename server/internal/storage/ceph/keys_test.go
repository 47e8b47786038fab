package ceph

import (
	"testing"

	"github.com/berthd/berth/internal/engine/cephx"
	"github.com/berthd/berth/internal/storage/storagekind"
)

func TestKeysSuitEveryHost(t *testing.T) {
	current := &host{SupportsAes256K: true}
	for want, b := range map[cephx.KeyType]*host{cephx.AES256K: current, cephx.AES: {}} {
		keys := newKeys(map[string]*host{"a": current, "b": b})
		for entity, want := range map[string]cephx.KeyType{"mon.": want, "client.admin": want, "client." + storagekind.CephUser: cephx.AES} {
			if keys[entity] == "" || cephx.TypeOf(keys[entity]) != want {
				t.Errorf("with host b %v, %s has the key %q, want one of type %s", b, entity, keys[entity], want)
			}
		}
	}
}

func TestRotationOrder(t *testing.T) {
	hosts, current := []*host{{Name: "a"}, {Name: "b"}}, &host{SupportsAes256K: true}
	keys := newKeys(map[string]*host{"a": {}})
	for _, reports := range []map[string]*host{{"a": current}, {"a": current, "b": {}}} {
		if got := nextRotation(keys, hosts, reports); got != "" {
			t.Errorf("%s is rotated although the hosts report %v", got, reports)
		}
	}
	for _, want := range []string{"mon.", "client.admin", ""} {
		if got := nextRotation(keys, hosts, map[string]*host{"a": current, "b": current}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		keys[want] = cephx.NewKey(cephx.AES256K)
	}
}

func TestRotationFollowsTheRestarts(t *testing.T) {
	s, report := upgraded("a:1", "b:1", "c:1")
	report.RequiredRelease = "reef"
	if step := planUpgrade(s, report, "mon.", available); step.daemon != "mon" || step.rotate != "" {
		t.Errorf("with outdated daemons: %+v", step)
	}
	for _, h := range s.GetHosts() {
		h.Outdated = nil
	}
	if step := planUpgrade(s, report, "mon.", available); step.rotate != "mon." {
		t.Errorf("after the restarts: %+v", step)
	}
	report.Quorum = 2 // that monitor would miss the new key
	if step := planUpgrade(s, report, "mon.", available); step.rotate != "" {
		t.Errorf("while a monitor is down: %+v", step)
	}
}
