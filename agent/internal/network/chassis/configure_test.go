package chassis

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/testkit/ovsdbtest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fakeSwitch answers queries from tables, and records the commands of ovs-vsctl.
type fakeSwitch struct {
	ovn.Switch
	t      *testing.T
	tables sync.Map // rows by table; "" fails the query
}

func newFakeSwitch(t *testing.T, tables map[string]string) *fakeSwitch {
	s := &fakeSwitch{Switch: ovn.Switch{Dir: t.TempDir(), Bridge: "br-int"}, t: t}
	for table, rows := range tables {
		s.tables.Store(table, rows)
	}
	ovsdbtest.Serve(t, filepath.Join(s.Dir, "db.sock"), func(table string) string {
		rows, _ := s.tables.LoadOrStore(table, "[]")
		return rows.(string)
	})
	if err := os.WriteFile(filepath.Join(s.Dir, "ovs-vsctl"), []byte("#!/bin/sh\necho \"$@\" >>\"$0.log\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", s.Dir)
	return s
}

func (s *fakeSwitch) commands() string {
	data, _ := os.ReadFile(filepath.Join(s.Dir, "ovs-vsctl.log")) // it exists after the first command
	return string(data)
}

func (s *fakeSwitch) expect(commands ...string) {
	s.t.Helper()
	for _, want := range commands {
		if !strings.Contains(s.commands(), want) {
			s.t.Errorf("%q is missing from: %s", want, s.commands())
		}
	}
}

func (s *fakeSwitch) configure() error {
	c := &Chassis{cfg: Config{Dir: s.Dir}}
	return c.configure(s.t.Context(), &desired{
		sw: s.Switch, node: &berthv1.Node{Id: "id", Name: "n1"}, address: "127.0.0.1", status: &berthv1.OVNStatus{Southbound: []string{"ssl:192.0.2.1:6642"}},
	})
}

// ids returns a table with one row, whose external_ids are the given keys and values.
func ids(columns string, pairs ...string) string {
	var entries []string
	for i := 0; i < len(pairs); i += 2 {
		entries = append(entries, "["+ovn.Quote(pairs[i])+","+ovn.Quote(pairs[i+1])+"]")
	}
	return `[{` + columns + `"external_ids": ["map", [` + strings.Join(entries, ",") + `]]}]`
}

func TestConfigureSavesTheHostsSettings(t *testing.T) {
	s := newFakeSwitch(t, map[string]string{"Open_vSwitch": ids("", "system-id", "theirs"), "Interface": `[{"name": "br-int", "ofport": 65534}]`})
	if err := s.configure(); err != nil {
		t.Fatal(err)
	}
	s.expect("add-br br-int", "create SSL", `"system-id"="id"`, `"ovn-remote"="ssl:192.0.2.1:6642"`, `\"system-id\":\"theirs\"`, `\"ovn-remote\":\"\"`)
}

func TestConfigureLeavesForeignSettingsAlone(t *testing.T) {
	for want, tables := range map[string]map[string]string{
		"already a chassis":     {"Open_vSwitch": ids("", "ovn-remote", "tcp:192.0.2.9:6642")},
		"already has a TLS key": {"SSL": ids(`"private_key": "/etc/theirs.pem",`)},
		"timed out":             {"Port": ""},
	} {
		s := newFakeSwitch(t, tables)
		if err := s.configure(); err == nil || !strings.Contains(err.Error(), want) || s.commands() != "" {
			t.Errorf("got %v, want %q; commands: %s", err, want, s.commands())
		}
	}
}

func TestReleaseUndoesEverythingOrNothing(t *testing.T) {
	s := newFakeSwitch(t, map[string]string{
		"Open_vSwitch": ids("", "system-id", "id", "ovn-remote", "ssl:192.0.2.1:6642", savedKey, `{"system-id": "theirs", "ovn-remote": ""}`),
		"Bridge":       ids(`"name": "br-host"}, {"name": "br-int",`, ovn.OwnerKey, "bridge"),
		"SSL":          "",
	})
	if err := release(t.Context(), s.Switch); err == nil || s.commands() != "" {
		t.Fatalf("a query has failed: %v; commands: %s", err, s.commands())
	}
	s.tables.Store("SSL", ids("", ovn.OwnerKey, "ssl"))
	if err := release(t.Context(), s.Switch); err != nil || strings.Contains(s.commands(), "br-host") {
		t.Fatalf("%v; commands: %s", err, s.commands())
	}
	s.expect("del-ssl", "del-br br-int", `"system-id"="theirs"`, `external_ids "ovn-remote"`, `external_ids "berth-saved"`)
}
