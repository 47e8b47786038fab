package daemon

import (
	"strings"
	"testing"

	"github.com/berthd/berth/command/config"
)

func TestExposedPorts(t *testing.T) {
	for _, c := range []struct {
		bind, http, mode string
		keys, tls        bool
		want             string
	}{
		{bind: "127.0.0.1"},
		{bind: "127.0.0.1", http: "0.0.0.0", want: "http=0.0.0.0:7460"},
		{bind: "::", tls: true, want: "gossip=[::]:7463"},
		{bind: "::", keys: true, mode: "permissive", want: "http=[::]:7460 grpc=[::]:7461"},
		{bind: "::", keys: true, mode: "enforce"},
	} {
		cfg := config.Default()
		cfg.Bind, cfg.Addresses.HTTP, cfg.Auth.Mode = c.bind, c.http, c.mode
		if got := strings.Join(exposedPorts(cfg, c.keys, c.tls), " "); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
