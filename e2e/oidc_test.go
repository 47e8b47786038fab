package e2e

import (
	"cmp"
	"os"

	"github.com/oauth2-proxy/mockoidc"
	"github.com/rogpeppe/go-internal/testscript"
)

// cmdOIDCProvider starts an OIDC provider on loopback, whose user is in the groups engineering and
// design. It expands the provider's settings in a config file: oidc-provider TEMPLATE OUTPUT
func cmdOIDCProvider(ts *testscript.TestScript, _ bool, args []string) {
	provider, err := mockoidc.Run()
	ts.Check(err)
	ts.Defer(func() { _ = provider.Shutdown() })
	settings := map[string]string{"ISSUER": provider.Issuer(), "CLIENT_ID": provider.ClientID, "SECRET_FILE": ts.MkAbs("client-secret")}
	ts.Check(os.WriteFile(settings["SECRET_FILE"], []byte(provider.ClientSecret), 0o600))
	config := os.Expand(ts.ReadFile(args[0]), func(key string) string { return cmp.Or(settings[key], ts.Getenv(key)) })
	ts.Check(os.WriteFile(ts.MkAbs(args[1]), []byte(config), 0o600))
}
