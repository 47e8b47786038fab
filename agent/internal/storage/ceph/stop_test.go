package ceph

import (
	"fmt"
	"os"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOnlyDaemonsInUseHoldUpAStop(t *testing.T) {
	host := &berthv1.CephHostStatus{Name: "a", Monitor: true, Disks: []*berthv1.CephDiskStatus{{Uuid: "x"}, {Uuid: "y"}}}
	for name, tc := range map[string]struct {
		up          int
		mon, mds    string // the hosts in the quorum, and with the active metadata server
		exit        int    // of ok-to-stop
		want, fault string
	}{
		"cut off":             {0, "b", "b", 16, "idle", ""},
		"spare":               {1, "a", "a", 0, "", ""},
		"a disk is needed":    {1, "b", "b", 16, "Ceph cannot spare osd.0 yet", ""},
		"unknown copies":      {1, "b", "b", 11, "Ceph cannot spare osd.0 yet", ""},
		"only the monitor":    {0, "a", "b", 16, "Ceph cannot spare the monitor yet", ""},
		"only the active MDS": {0, "b", "a", 16, "Ceph cannot spare the metadata server yet", ""},
		"no answer":           {1, "a", "a", 1, "", "exit status 1"},
	} {
		dir := t.TempDir()
		state := fmt.Sprintf(`{"osds": [{"osd": 0, "uuid": "x", "up": %d}, {"osd": 1, "uuid": "y"}, {"osd": 2, "uuid": "z", "up": 1}], "quorum_names": [%q],
			"filesystems": [{"mdsmap": {"fs_name": "berth", "info": {"gid_1": {"name": %q, "state": "up:active"}}}}]}`, tc.up, tc.mon, tc.mds)
		if err := os.WriteFile(dir+"/ceph", fmt.Appendf(nil, "#!/bin/sh\ncase \"$*\" in *ok-to-stop*) exit %d ;; esac\necho '%s'\n", tc.exit, state), 0o700); err != nil {
			t.Fatal(err)
		}
		t.Setenv("PATH", dir)
		check, err := client{"conf"}.checkStop(t.Context(), host, "osd", "mon", "mds")
		got, _, _ := strings.Cut(check.GetRefusal(), ":")
		if check.GetIdle() {
			got += "idle"
		}
		if got != tc.want || (err != nil) != (tc.fault != "") || !strings.Contains(fmt.Sprint(err), tc.fault) {
			t.Errorf("%s: got %q and %v, want %q and %q", name, got, err, tc.want, tc.fault)
		}
	}
}
