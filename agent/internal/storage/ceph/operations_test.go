package ceph

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestAssess(t *testing.T) {
	const passed = `{"smart_status": {"passed": true}`
	ata := func(id int, name string, raw int) string {
		return fmt.Sprintf(`%s, "ata_smart_attributes": {"table": [{"id": %d, "name": %q, "raw": {"value": %d}}, {"id": 9, "name": "Power_On_Hours", "raw": {"value": 7}}]}}`, passed, id, name, raw)
	}
	for output, want := range map[string]string{
		``: "", `{"smartctl": {"exit_status": 2}}`: "", `{"smart_status": {}}`: "",
		`{"smart_status": {"passed": false}}`:                                      "failing",
		ata(197, "Current_Pending_Sector", 0):                                      "passed",
		ata(197, "Current_Pending_Sector", 8):                                      "warning",
		ata(198, "Offline_Uncorrectable", 1):                                       "warning",
		ata(198, "Uncorrectable_Sector_Ct", 1):                                     "warning",
		ata(198, "Host_Reads_GiB", 5120):                                           "passed",
		ata(197, "Current_Pending_ECC_Cnt", 1):                                     "passed",
		passed + `, "nvme_smart_health_information_log": {"percentage_used": 89}}`: "passed",
		passed + `, "nvme_smart_health_information_log": {"percentage_used": 90}}`: "warning",
		passed + `, "nvme_smart_health_information_log": {"media_errors": 1}}`:     "warning",
	} {
		if got, _ := assess([]byte(output)); got != want {
			t.Errorf("%s: got %q, want %q", output, got, want)
		}
	}
}

func TestPlacementCommands(t *testing.T) {
	const (
		moves = "osd crush move b root=default rack=_y; osd crush move c root=default rack=_z; "
		rule  = `, {"rule_id": 1, "rule_name": "berth_racks"}`
	)
	for _, tc := range []struct {
		name, racks, rules string
		poolRule           int
		want               string
	}{
		{"to racks", "xyz", "", 0, moves + "osd crush rule create-replicated berth_racks default rack; osd pool set rbd crush_rule berth_racks true"},
		{"too few racks", "xxy", "", 0, "osd crush move b root=default rack=_x; osd crush move c root=default rack=_y false"},
		{"a host without a rack", "xy", "", 0, "osd crush move b root=default rack=_y false"},
		{"a lost rack changes no rule", "x", rule, 1, " true"},
		{"back to hosts", "", rule, 1, "osd pool set rbd crush_rule replicated_rule false"},
		{"an administrator's rule", "", rule, 2, " false"},
	} {
		var crush crushMap
		if err := json.Unmarshal([]byte(`{"rules": [{"rule_id": 0, "rule_name": "replicated_rule"}`+tc.rules+`], "buckets": [
			{"id": -2, "name": "_x", "type_name": "rack", "items": [{"id": -3}]}, {"id": -3, "name": "a", "type_name": "host", "items": [{"id": 0}]},
			{"id": -4, "name": "b", "type_name": "host", "items": [{"id": 1}]}, {"id": -5, "name": "c", "type_name": "host", "items": [{"id": 2}]},
			{"id": -6, "name": "c~ssd", "type_name": "host", "items": [{"id": 2}]}, {"id": -7, "name": "empty", "type_name": "host"}]}`), &crush); err != nil {
			t.Fatal(err)
		}
		racks := map[string]string{}
		for i, rack := range tc.racks {
			racks["abc"[i:i+1]] = string(rack)
		}
		commands, acrossRacks := placementCommands(&crush, []poolEntry{{Name: "rbd", Rule: tc.poolRule}, {Name: "foreign", Rule: 1}}, racks)
		if got := fmt.Sprint(strings.Join(commands, "; "), " ", acrossRacks); got != tc.want {
			t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
		}
	}
}

// recordCommands replaces the program ceph with one that prints a response, and returns the commands that change something.
func recordCommands(t *testing.T, response string) func() string {
	dir := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\nshift 4\ncase \"$*\" in *--format=json) echo '%s' ;; *) printf '%%s; ' \"$*\" >>%s/log ;; esac\n", response, dir)
	if err := os.WriteFile(dir+"/ceph", []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	return func() string {
		log, _ := os.ReadFile(dir + "/log")
		return string(log)
	}
}

func TestInterruptedResizeIsRepaired(t *testing.T) {
	commands := recordCommands(t, `{"pg_stats": [{"state": "active+clean", "acting": [1]}]}`)
	osds := &osdMap{Pools: []poolEntry{{Name: "rbd", Size: 2, Applications: map[string]any{"rbd": 1}}, {Name: ".rgw.root", Size: 1}}}
	if copies, err := (client{"conf"}).ensurePool(t.Context(), osds, 3); copies != 2 || err != nil || commands() != resize(".rgw.root", 2)+"; " {
		t.Errorf("%d copies, %v, after %q", copies, err, commands())
	}
}

func TestOnlyOwnFlagsAreCleared(t *testing.T) {
	commands := recordCommands(t, `{"berth/noout/busy": "true", "berth/noout/done": "true", "berth/noout/stale": "true"}`)
	osds := &osdMap{NodeFlags: map[string][]string{"busy": {"noout"}, "done": {"noout"}, "manual": {"noout"}}}
	flagged, err := client{"conf"}.setNoout(t.Context(), osds, []string{"busy"})
	want := "osd unset-group noout done; config-key rm berth/noout/done; config-key rm berth/noout/stale; "
	if slices.Sort(flagged); err != nil || fmt.Sprint(flagged) != "[busy manual]" || commands() != want {
		t.Errorf("flags on %v, %v, after %q", flagged, err, commands())
	}
}
