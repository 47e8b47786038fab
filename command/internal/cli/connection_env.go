package cli

import (
	"cmp"
	"path/filepath"
)

// Variables returns the environment variables with which another berth process, in any directory, uses the same
// cluster, namespace and credentials as this one. An empty value selects that of the saved login.
func (f *connectionFlags) Variables(getenv func(string) string) map[string]string {
	variables := map[string]string{
		Environment["context"]:   CurrentContext(getenv),
		Environment["namespace"]: cmp.Or(f.CurrentNamespace(getenv), "default"),
	}
	for flag, value := range map[string]string{"addr": f.Address, "token": f.Token, "tls-server-name": f.serverName} {
		variables[Environment[flag]] = cmp.Or(value, getenv(Environment[flag]))
	}
	for name, value := range map[string]string{Environment["ca-cert"]: f.CACert, Environment["client-cert"]: f.cert, Environment["client-key"]: f.key, "BERTH_LOGIN_FILE": ""} {
		if value = cmp.Or(value, getenv(name)); value != "" {
			value, _ = filepath.Abs(value) // it fails only without a working directory
		}
		variables[name] = value
	}
	return variables
}
