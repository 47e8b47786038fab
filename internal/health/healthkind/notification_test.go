package healthkind

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/core/resource"
)

func TestNotificationsAndSilencesAreValidated(t *testing.T) {
	const mail = `"type": "mail", "mail": {"server": "smtp.example.com:587", "from": "a@example.com", `
	for _, c := range []struct {
		kind       resource.Definition
		spec, want string
	}{
		{Notification, mail + `"to": ["b+ops@example.com"]}`, ""},
		{Notification, mail + `"to": ["b@example.com\r\nBcc: c@example.com"]}`, "mail.to"},
		{Notification, `"type": "mail"`, "the block mail is required"},
		{Notification, `"type": "webhook"`, "no destination"},
		{Notification, `"type": "webhook", "url": "https://example.com/?token=hunter2"`, "contains credentials"},
		{Notification, `"type": "chat", "url": "https://example.com/hunter2"`, "is a secret"},
		{Notification, `"type": "chat", "credentials": "@cluster-backup"`, "credentials"},
		{Notification, `"type": "chat", "credentials": "c", "interval": "60s"`, "applies only"},
		{Notification, `"type": "chat", "credentials": "c", "severity": "none"`, "send nothing"},
		{Notification, `"type": "heartbeat", "credentials": "c", "interval": "1s"`, "not between"},
		{Silence, `"match": ["node//n1/down"], "until": "2030-01-01T00:00:00Z"`, ""},
		{Silence, `"match": ["node/n1"], "until": "2030-01-01T00:00:00Z"`, "matches no problem"},
		{Silence, `"match": ["*"]`, "no end"},
		{Silence, `"match": ["*"], "until": "tomorrow"`, "invalid time"},
		{Silence, `"match": ["*"], "from": "2031-01-01T00:00:00Z", "until": "2030-01-01T00:00:00Z"`, "after from"},
		{Silence, `"match": ["*"], "schedule": "0 22 * * 6"`, "together"},
	} {
		spec := c.kind.New()
		if err := protojson.Unmarshal([]byte("{"+c.spec+"}"), spec); err != nil {
			t.Fatal(err)
		}
		_, err := c.kind.Check(spec)
		if text := fmt.Sprint(err); (err == nil) != (c.want == "") || !strings.Contains(text, c.want) || strings.Contains(text, "hunter2") {
			t.Errorf("%s: got %v, want %q", c.spec, err, c.want)
		}
	}
}
