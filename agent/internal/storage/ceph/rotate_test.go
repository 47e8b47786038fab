package ceph

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/engine/cephx"
)

func TestDaemonGetsANewKey(t *testing.T) {
	h, m := newHost(t, true), founder(cephx.AES)
	old, fresh, calls := cephx.NewKey(cephx.AES), cephx.NewKey(cephx.AES256K), filepath.Join(t.TempDir(), "calls")
	monitor, manager := h.single(m, "mon"), h.single(m, "mgr")
	for _, d := range []hostDaemon{monitor, manager} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(d.keyring), 0o700), os.WriteFile(d.keyring, []byte("[x]\n\tkey = "+old+"\n"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	want := func(d hostDaemon, key string, fails bool) {
		t.Helper()
		err := h.renewKey(t.Context(), m, d)
		if text, _ := os.ReadFile(d.keyring); keyIn(text) != key || (err != nil) != fails {
			t.Errorf("%s has the keyring %q: %v", d.entity, text, err)
		}
	}
	replaceProgram(t, "ceph", "exit 1")
	want(manager, old, false) // the cluster has not moved on
	m = founder(cephx.AES256K)
	want(monitor, m.GetKeys()[monitorUser], false) // without a quorum
	want(manager, old, true)
	// An earlier attempt has rotated the key, and crashed before it wrote the keyring.
	replaceProgram(t, "ceph", `case "$*" in *rotate*) : >`+calls+` ;; esac; echo "key = `+fresh+`"`)
	if want(manager, fresh, false); exists(calls) {
		t.Error("a key of the new type was rotated again")
	}
}

func TestRestoredStateKeepsRotatedKeys(t *testing.T) {
	rotated, restored := founder(cephx.AES256K), founder(cephx.AES)
	if keepRotatedKeys(restored, rotated); keyTypeOf(rotated) != cephx.AES256K {
		t.Error("a rotated key was not accepted")
	}
	if keepRotatedKeys(rotated, restored); restored.GetKeys()[monitorUser] != rotated.GetKeys()[monitorUser] {
		t.Error("the host has returned to its old key")
	}
}
