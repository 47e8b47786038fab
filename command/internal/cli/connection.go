package cli

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/lib/clienttls"
	"github.com/berthd/berth/problem"
)

// connectionFlags select the cluster and the credentials. They override environment variables.
type connectionFlags struct {
	Address, Namespace, Token     string
	CACert, cert, key, serverName string
	stale, noColor                bool
	// Context is one context, a comma-separated list or "*". Pinned is the one of them that is in use.
	Context, Pinned string
	// Saving is set by commands that save the connection settings. They read the environment despite -context.
	Saving bool
	// Offline is set by commands that must not contact the cluster.
	Offline bool
	// projects caches the result of ownProject by address and token.
	projects map[string]string
	// resolved caches the gRPC address of each HTTP URL.
	resolved map[string]string
}

// Environment maps flags to their environment variables.
var Environment = map[string]string{
	"addr":            "BERTH_ADDR",
	"context":         "BERTH_CONTEXT",
	"namespace":       "BERTH_NAMESPACE",
	"token":           "BERTH_TOKEN",
	"ca-cert":         "BERTH_CACERT",
	"client-cert":     "BERTH_CLIENT_CERT",
	"client-key":      "BERTH_CLIENT_KEY",
	"tls-server-name": "BERTH_TLS_SERVER_NAME",
	"no-color":        "NO_COLOR",
	"settle":          "BERTH_SETTLE",
}

// Register adds the global flags.
func (f *connectionFlags) Register(flags *pflag.FlagSet) {
	flags.StringVar(&f.Address, "addr", "", "server `address`: host:port of the gRPC API, or its HTTP URL; a comma-separated list is tried in order (default "+client.DefaultAddress+")")
	flags.StringVar(&f.Context, "context", "", "`name` of the saved login to use; lists and apply accept a comma-separated list, and lists \"*\"")
	flags.StringVar(&f.Namespace, "namespace", "", "`namespace` to use (default: your project, or \"default\"); \"*\" lists all namespaces")
	flags.StringVar(&f.Token, "token", "", "API `token` (default: from the saved login)")
	flags.StringVar(&f.CACert, "ca-cert", "", "`file` with CA certificates for verifying servers; enables TLS")
	flags.StringVar(&f.cert, "client-cert", "", "`file` with the client certificate")
	flags.StringVar(&f.key, "client-key", "", "`file` with the client certificate's key")
	flags.StringVar(&f.serverName, "tls-server-name", "", "`name` to verify in the server's certificate (default: the host in -addr)")
	flags.BoolVar(&f.stale, "stale", false, "allow any server to answer reads, even without a leader; results may be outdated")
	flags.BoolVar(&f.noColor, "no-color", false, "disable colours")
}

// Config combines the flags, the environment and the saved login.
func (f *connectionFlags) Config(getenv func(string) string) (client.Config, error) {
	get := func(flag, name string) string { return cmp.Or(flag, getenv(Environment[name])) }
	cfg := client.Config{
		Address:   get(f.Address, "addr"),
		Namespace: get(f.Namespace, "namespace"),
		Token:     get(f.Token, "token"),
		Stale:     f.stale,
	}
	saved, err := f.SavedLogin(getenv)
	if err != nil {
		return cfg, err
	}
	if name := CurrentContext(getenv); name != DefaultContext && cfg.Address == "" && saved.Address == "" {
		return cfg, UnknownContext(name) // the default address is probably another cluster
	}
	wantsTLS := strings.Contains(strings.ToLower(cfg.Address), "https://")
	if cfg.Address, err = f.resolveURLs(cfg.Address, getenv); err != nil {
		return cfg, err
	}
	cfg.Address, cfg.Namespace = cmp.Or(cfg.Address, saved.Address), cmp.Or(cfg.Namespace, saved.Namespace)
	cfg.Token = strings.TrimSpace(cmp.Or(cfg.Token, saved.Token))
	if strings.ContainsFunc(cfg.Token, func(c rune) bool { return c < ' ' || c > '~' }) {
		return cfg, problem.New(problem.Invalid, "-token", "malformed token: it contains characters that are not printable ASCII")
	}
	cfg.TLS, err = f.tlsConfig(getenv, saved, wantsTLS)
	if err == nil && cfg.Namespace == "" {
		cfg.Namespace = f.ownProject(getenv, cfg)
	}
	return cfg, err
}

// tlsConfig returns the TLS configuration from the flags and the saved login. If neither
// configures TLS, the result is nil, unless required is set: then it trusts the system's root CAs.
func (f *connectionFlags) tlsConfig(getenv func(string) string, saved Login, required bool) (*tls.Config, error) {
	get := func(flag, name string) string { return cmp.Or(flag, getenv(Environment[name])) }
	caFile, serverName := get(f.CACert, "ca-cert"), cmp.Or(get(f.serverName, "tls-server-name"), saved.ServerName)
	cfg, err := clienttls.Load(caFile, cmp.Or(get(f.cert, "client-cert"), saved.ClientCert), cmp.Or(get(f.key, "client-key"), saved.ClientKey), serverName)
	if err != nil {
		return nil, err
	}
	if cfg == nil && (required || saved.CACert != "") {
		cfg = &tls.Config{MinVersion: tls.VersionTLS13, ServerName: serverName}
	}
	if caFile != "" || saved.CACert == "" {
		return cfg, nil
	}
	if cfg.RootCAs = x509.NewCertPool(); !cfg.RootCAs.AppendCertsFromPEM([]byte(saved.CACert)) {
		return nil, problem.New(problem.Invalid, LoginPath(getenv), "the saved CA certificate is invalid").WithRemedy("run `berth login -ca-cert FILE`")
	}
	return cfg, nil
}

// SavedLogin returns the saved login if it covers every address in use, so that its token is never
// sent to another cluster.
func (f *connectionFlags) SavedLogin(getenv func(string) string) (Login, error) {
	saved, err := LoadLogin(getenv)
	address := cmp.Or(f.Address, getenv(Environment["addr"]))
	if err != nil || address == "" || saved == (Login{}) {
		return saved, err
	}
	if address, err = f.resolveURLs(address, getenv); err != nil {
		return Login{}, err
	}
	savedAddrs, _ := client.ParseAddress(saved.Address)
	wanted, _ := client.ParseAddress(address) // client.New reports an invalid address
	if slices.ContainsFunc(wanted, func(a string) bool { return !slices.Contains(savedAddrs, a) }) {
		return Login{}, nil
	}
	return saved, nil
}

// ClientFiles returns the client certificate and its key from the flags or the environment.
func (f *connectionFlags) ClientFiles(getenv func(string) string) (cert, key string) {
	return cmp.Or(f.cert, getenv(Environment["client-cert"])), cmp.Or(f.key, getenv(Environment["client-key"]))
}

// CurrentNamespace returns the namespace from the flag, the environment, the saved login or the token's project, or "".
func (f *connectionFlags) CurrentNamespace(getenv func(string) string) string {
	saved, _ := f.SavedLogin(getenv) // Config reports an unreadable login
	namespace := cmp.Or(f.Namespace, getenv(Environment["namespace"]), saved.Namespace)
	if namespace == "" && cmp.Or(f.Token, getenv(Environment["token"])) != "" {
		cfg, _ := f.Config(getenv)
		return cfg.Namespace
	}
	return namespace
}
