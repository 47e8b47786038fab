package ceph

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/engine/cephx"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Stand-ins for monmaptool. The current one writes its arguments to the map, which is the last argument.
const (
	currentMonmaptool = `for last; do :; done; case $last in /*) echo "$@" >"$last" ;; esac`
	oldMonmaptool     = `case "$*" in *--auth-*) exit 1 ;; esac`
)

// replaceProgram replaces a program of newHost with a script.
func replaceProgram(t *testing.T, name, script string) {
	t.Helper()
	path := filepath.Join(os.Getenv("PATH"), name)
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
}

func founder(keyType cephx.KeyType) *berthv1.CephMember {
	return &berthv1.CephMember{
		Fsid: "0b1f6a52-7c1d-4f0e-9d57-3e2a8c4b6d10", Host: "h1", Address: "192.0.2.1", Monitors: []string{"192.0.2.1"},
		Keys: map[string]string{"mon.": cephx.NewKey(keyType)},
	}
}

func TestMonitorMapAllowsTheKeys(t *testing.T) {
	newHost(t, true)
	replaceProgram(t, "monmaptool", currentMonmaptool)
	for _, keyType := range []cephx.KeyType{cephx.AES, cephx.AES256K} {
		path := filepath.Join(t.TempDir(), "monmap")
		err := createMonitorMap(t.Context(), founder(keyType), path)
		got, _ := os.ReadFile(path)
		want := "--auth-allowed-ciphers=aes,aes256k --auth-preferred-cipher=" + string(keyType) + " --auth-service-cipher=" + string(keyType) + " "
		if err != nil || !strings.Contains(string(got), want) {
			t.Errorf("%s: got %q, %v", keyType, got, err)
		}
	}
}

func TestInstalledCephIsAskedForKeyTypes(t *testing.T) {
	suite.Full(t)
	if _, err := exec.LookPath("ceph-authtool"); err != nil {
		t.Skip("needs Ceph (make ceph)")
	}
	supported, err := supportsAES256K(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for keyType, want := range map[cephx.KeyType]bool{cephx.AES: true, cephx.AES256K: supported} {
		_, err := run(t.Context(), "ceph-authtool", "--create-keyring", filepath.Join(t.TempDir(), "keyring"), "--add-key", cephx.NewKey(keyType))
		if (err == nil) != want {
			t.Errorf("supportsAES256K is %t, but importing a key of type %s returns %v", supported, keyType, err)
		}
	}
	if err := createMonitorMap(t.Context(), founder(cephx.AES), filepath.Join(t.TempDir(), "monmap")); err != nil {
		t.Error(err)
	}
}

func TestHostReportsKeyTypes(t *testing.T) {
	h := newHost(t, true)
	serve := func(monmaptool string, m *berthv1.CephMember) (bool, error) {
		replaceProgram(t, "monmaptool", monmaptool)
		result, err := h.Serve(t.Context(), &berthv1.CephOrder{Fsid: m.GetFsid(), Action: &berthv1.CephOrder_Configure{Configure: m}})
		return result.GetHost().GetSupportsAes256K(), err
	}
	for monmaptool, want := range map[string]bool{currentMonmaptool: true, oldMonmaptool: false} {
		if got, err := serve(monmaptool, &berthv1.CephMember{}); got != want || err != nil {
			t.Errorf("%s: got %t, %v", monmaptool, got, err)
		}
	}
	if _, err := serve("exit 1", &berthv1.CephMember{}); err == nil {
		t.Error("a broken installation counts as an old one")
	}
	if _, err := serve(oldMonmaptool, founder(cephx.AES256K)); !problem.Is(err, problem.Unsupported) || exists(h.dir) {
		t.Errorf("an old host joins a cluster with new keys: %v", err)
	}
}

func TestOSDKeyHasThePreferredType(t *testing.T) {
	h := newHost(t, true)
	for monmap, want := range map[string]cephx.KeyType{
		`{}`: cephx.AES, `{"auth_preferred_cipher": {"name": "aes"}}`: cephx.AES, `{"auth_preferred_cipher": {"name": "aes256k"}}`: cephx.AES256K,
	} {
		replaceProgram(t, "ceph", "echo '"+monmap+"'")
		if key, err := h.client().newKey(t.Context()); err != nil || cephx.TypeOf(key) != want {
			t.Errorf("%s: got %q, %v", monmap, key, err)
		}
	}
}

func TestOnlyDaemonKeysDegradeTheCluster(t *testing.T) {
	var s clusterState
	const checks = `"AUTH_INSECURE_CLIENT_KEY_TYPE": {}, "AUTH_INSECURE_KEYS_ALLOWED": {}, "AUTH_INSECURE_KEYS_CREATABLE": {}, "AUTH_INSECURE_SERVICE_TICKETS": {}`
	if err := json.Unmarshal([]byte(`{"health": {"checks": {`+checks+`}}}`), &s); err != nil {
		t.Fatal(err)
	}
	if problems := s.problems(nil); len(problems) != 1 || !strings.Contains(problems[0], "CVE-2025-30156") || len(s.warnings()) != 1 {
		t.Errorf("problems %q, warnings %q", problems, s.warnings())
	}
}
