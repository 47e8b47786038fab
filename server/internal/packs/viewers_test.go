package packs

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Every value that contains "canary" must be hidden, and every one that contains "shown" must stay.
func TestHideValues(t *testing.T) {
	const text = `{"values": {"count": "shown", "tls": "shown", "mode": "shown", "dsn": "canary", "settings": "canary", "undeclared": "canary"},
		"info": {"name": "shown", "variables": [{"name": "count", "type": "number", "default": "shown"}, {"name": "tls", "type": "bool"},
			{"name": "mode", "type": "string", "options": ["shown"]}, {"name": "dsn", "type": "string", "default": "canary"}, {"name": "settings", "type": "map(string)"}],
		"manifest": {"version": "shown", "notes": "canary", "actions": [{"name": "shown", "command": ["canary"], "parameters": [{"name": "shown", "default": "canary"}]}]}}}`
	status := &berthv1.PackStatus{}
	if err := protojson.Unmarshal([]byte(text), status); err != nil {
		t.Fatal(err)
	}
	hideValues(status)
	if got := protojson.Format(status); strings.Contains(got, "canary") || strings.Count(got, "shown") != strings.Count(text, "shown") {
		t.Errorf("got %s", got)
	}
}
