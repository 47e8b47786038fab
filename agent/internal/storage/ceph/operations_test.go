package ceph

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestAssess(t *testing.T) {
	const passed = `{"smart_status": {"passed": true}`
	for output, want := range map[string]string{
		``: "", `{"smartctl": {"exit_status": 2}}`: "", `{"smart_status": {}}`: "",
		`{"smart_status": {"passed": false}}`: "failing",
		passed + `, "ata_smart_attributes": {"table": [{"id": 9, "raw": {"value": 7}}, {"id": 197, "raw": {"value": 0}}]}}`:   "passed",
		passed + `, "ata_smart_attributes": {"table": [{"id": 197, "raw": {"value": 8}}, {"id": 198, "raw": {"value": 0}}]}}`: "warning",
		passed + `, "nvme_smart_health_information_log": {"percentage_used": 89}}`:                                            "passed",
		passed + `, "nvme_smart_health_information_log": {"percentage_used": 90}}`:                                            "warning",
		passed + `, "nvme_smart_health_information_log": {"media_errors": 1}}`:                                                "warning",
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
