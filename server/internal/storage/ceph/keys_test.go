package ceph

import (
	"testing"

	"github.com/berthd/berth/internal/engine/cephx"
	"github.com/berthd/berth/internal/storage/storagekind"
)

func TestKeysSuitEveryHost(t *testing.T) {
	hosts, current := []*host{{Name: "a"}, {Name: "b"}}, &host{SupportsAes256K: true}
	if keys := newKeys(hosts, map[string]*host{"a": current}); keys != nil {
		t.Error("keys were generated before every host had responded")
	}
	for want, b := range map[cephx.KeyType]*host{cephx.AES256K: current, cephx.AES: {}} {
		keys := newKeys(hosts, map[string]*host{"a": current, "b": b})
		for entity, want := range map[string]cephx.KeyType{"mon.": want, "client.admin": want, "client." + storagekind.CephUser: cephx.AES} {
			if keys[entity] == "" || cephx.TypeOf(keys[entity]) != want {
				t.Errorf("with host b %v, %s has the key %q, want one of type %s", b, entity, keys[entity], want)
			}
		}
	}
}
