package bootstrap

import (
	"cmp"
	"net"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/command/daemon"
	"github.com/berthd/berth/command/fleet/enroll"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
)

// hostFlags are the flags that `cluster init` and `cluster join` turn into configuration.
type hostFlags struct {
	configDir string
	flags     *pflag.FlagSet
}

// hostSettings lists each flag with the role that it applies to (empty: both) and its settings.
var hostSettings = []struct{ flag, role, paths, doc string }{
	{"data-dir", "", "data_dir", "`directory` for keys and state (default /var/lib/berth-server for a server, /var/lib/berth for an agent)"},
	{"name", "", "name", "`name` of the server or node (default: the hostname)"},
	{"bind", pki.RoleServer, "bind", "IP `address` that a server listens on (default 0.0.0.0)"},
	{"advertise", pki.RoleServer, "advertise.http advertise.grpc advertise.raft advertise.gossip", "`host` name or address at which agents, clients and other servers reach this server (default: the bind address, or a private address)"},
	{"tls-hosts", pki.RoleServer, "server.certificate_hosts", "additional DNS `names` and IP addresses for the server's certificate, separated by commas"},
	{"http-addr", pki.RoleServer, "addresses.http", daemon.FlagSettings["http-addr"].Doc},
	{"grpc-addr", pki.RoleServer, "addresses.grpc", daemon.FlagSettings["grpc-addr"].Doc},
	{"raft-addr", pki.RoleServer, "addresses.raft", daemon.FlagSettings["raft-addr"].Doc},
	{"gossip-addr", pki.RoleServer, "addresses.gossip", daemon.FlagSettings["gossip-addr"].Doc},
	{"pool", pki.RoleAgent, "agent.pool", "node `pool` of an agent"},
}

func (f *hostFlags) register(cmd *cobra.Command, roles ...string) {
	f.flags = cmd.Flags()
	f.flags.StringVar(&f.configDir, "config-dir", config.DefaultDir, "`directory` for the configuration")
	for _, s := range hostSettings {
		if s.role == "" || slices.Contains(roles, s.role) {
			f.flags.String(s.flag, "", s.doc)
		}
	}
}

// open combines the host's existing configuration with the flags.
func (f *hostFlags) open(role string, getenv func(string) string) (*enroll.Host, error) {
	settings := map[string]string{}
	if dir := getenv("BERTH_DATA_DIR"); dir != "" {
		settings["data_dir"] = dir
	}
	for _, s := range hostSettings {
		if !f.flags.Changed(s.flag) {
			continue
		}
		if s.role != "" && s.role != role {
			return nil, problem.New(problem.Invalid, "-"+s.flag, "the flag applies to %ss, but the token's role is %s", s.role, role)
		}
		for path := range strings.FieldsSeq(s.paths) {
			settings[path] = f.flags.Lookup(s.flag).Value.String()
		}
	}
	if _, _, err := net.SplitHostPort(settings["advertise.grpc"]); err == nil {
		return nil, problem.New(problem.Invalid, "-advertise", "expected a host without a port").WithRemedy("to advertise other ports, use the advertise block of the configuration")
	}
	host, err := enroll.Open(role, f.configDir, settings)
	if err != nil || role != pki.RoleServer {
		return host, err
	}
	return host, setServerDefaults(host)
}

// setServerDefaults makes a new server listen on all addresses. An existing server keeps its
// addresses.
func setServerDefaults(host *enroll.Host) error {
	if host.HasServerData() {
		host.Config.Bind = cmp.Or(host.Config.Bind, config.Default().Bind)
	}
	if host.Config.Bind == "" {
		if err := host.Set("bind", "0.0.0.0"); err != nil {
			return err
		}
	}
	if host.Config.Auth.Mode == "off" {
		return problem.New(problem.Invalid, "auth.mode", "the configuration in %s turns authentication off", host.ConfigDir).WithRemedy("remove the setting")
	}
	return nil
}

// setAuthMode configures "enforce" unless the cluster is still open. It never weakens an existing
// setting.
func setAuthMode(host *enroll.Host, open bool) error {
	switch mode := host.Config.Auth.Mode; {
	case !open && mode != "enforce":
		return host.Set("auth.mode", "enforce")
	case mode == "":
		return host.Set("auth.mode", "permissive")
	}
	return nil
}

// printNextStep tells the user how to start or restart the daemon.
func printNextStep(a *cli.App, host *enroll.Host, hasRun bool) {
	a.Printf("  configuration  %s\n  keys           %s\n", host.ConfigFile(), host.KeysFile())
	if host.Role == pki.RoleServer {
		a.Printf("  CA certificate %s\n", host.CAFile())
	}
	if hasRun {
		a.Printf("\nRestart the %s with this configuration. Workloads keep running.\n", host.Role)
	} else {
		a.Printf("\nStart the %s:\n  %s\n", host.Role, host.StartCommand())
	}
}
