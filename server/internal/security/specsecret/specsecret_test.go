package specsecret

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Every value that contains "canary" must be hidden, and every one that contains "shown" must stay.
func TestHide(t *testing.T) {
	for text, m := range map[string]proto.Message{
		`{"name": "shown", "meta": {"env": "shown"}, "payload": "canaryAA", "source": {"text": "canary", "variables": {"v": "canary"}}, "groups": [{
			"services": [{"checks": [{"path": "/shown", "headers": {"shown": "canary"}}]}],
			"tasks": [{"env": {"shown": "canary"}, "templates": [{"data": "canary", "change_script": ["canary"], "destination": "shown"}],
				"artifacts": [{"source": "git::https://u:canary@canary@shown.test/shown?sig=canary", "headers": {"shown": "canary"}}],
				"config": {"command": "canary", "entrypoint": ["canary"], "args": ["-p", "canary"], "cmdline": "canary", "dsn": "postgres://u:canary@shown/db", "image": "https://shown/shown?canary", "cloudInit": {"userData": "canary"},
					"cloud_init": {"user_data": "canary", "vendor_data": "canary", "network_config": "canary", "user": [{"name": "shown", "password_hash": "canary"}]}}}]}]}`: &berthv1.Job{},
		`{"kind": "vm", "spec": {"user_data": "canary", "labels": {"env": "shown"}}, "resolved": {"cloud_init": {"user_data": "canary"}},
			"status": {"details": {"rounds": [{"vm": {"user_data": "canary"}}]}}}`: &berthv1.Resource{},
		`{"spec": {"url": "https://shown.test/hooks/canary", "routes": [{"request_headers": {"shown": "canary"}}], "tasks": [{"templates": [{"data": "canary"}]}]}}`: &berthv1.Resource{},
		`{"kind": "pack_archive", "name": "shown", "spec": {"data": "canary"}}`:                                                                                      &berthv1.Resource{},
		`{"image": "shown", "user_data": "canary"}`:                                                                                                                  &berthv1.VM{},
	} {
		if err := protojson.Unmarshal([]byte(text), m); err != nil {
			t.Fatal(err)
		}
		if err := CheckComplete(m); err != nil {
			t.Error(err)
		}
		Hide(m)
		if got := protojson.Format(m); strings.Contains(got, "canary") || strings.Count(got, "shown") != strings.Count(text, "shown") {
			t.Errorf("got %s", got)
		}
		if CheckComplete(m) == nil {
			t.Errorf("a hidden spec is accepted: %v", m)
		}
	}
}
