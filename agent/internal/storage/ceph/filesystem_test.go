package ceph

import (
	"encoding/json"
	"fmt"
	"testing"
)

func TestFilesystemState(t *testing.T) {
	for filesystem, want := range map[string]string{
		`"fs_name": "other", "info": {"gid_1": {"name": "a", "state": "up:active"}}`:                         "false  []",
		`"fs_name": "berth", "info": {"gid_1": {"name": "a", "state": "up:active"}}`:                         "true a [b c]",
		`"fs_name": "berth", "info": {"gid_1": {"name": "a", "state": "up:reconnect"}}`:                      "true  [b c]",
		`"fs_name": "berth", "info": {"gid_1": {"name": "a", "state": "up:active", "laggy_since": "today"}}`: "true  [b c]",
	} {
		var m fsMap
		if err := json.Unmarshal([]byte(`{"standbys": [{"name": "c"}, {"name": "b"}], "filesystems": [{"mdsmap": {`+filesystem+`}}]}`), &m); err != nil {
			t.Fatal(err)
		}
		state := m.describe()
		if got := fmt.Sprintf("%t %s %v", state != nil, state.GetActive(), state.GetStandbys()); got != want {
			t.Errorf("%s: got %q, want %q", filesystem, got, want)
		}
	}
}
