package daemon

import (
	"cmp"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/problem"
)

// Flags are the flags of `berth server` and `berth agent`. Most of them override a
// configuration setting.
type Flags struct {
	Role    string // "server" or "agent"
	Config  []string
	Dev     bool
	DataDir string
	// FakeHardware names a profile of simulated hardware.
	FakeHardware string
	// FakeNodes is the number of nodes with that hardware.
	FakeNodes int
	// settings holds the values of the flags that were set, by flag name.
	settings map[string]string
}

// FlagSettings maps each flag to its configuration setting and help text.
var FlagSettings = map[string]struct{ path, Doc string }{
	"data-dir":         {"data_dir", "`directory` for persistent state (default /var/lib/berth, or a temporary directory with -dev)"},
	"name":             {"name", "`name` of this server or node (default: the hostname)"},
	"log-level":        {"log_level", "log `level`: debug, info, warn or error (default info)"},
	"log-format":       {"log_format", "log `format`: text or json (default text)"},
	"bind":             {"bind", "IP `address` to listen on (default 127.0.0.1)"},
	"http-addr":        {"addresses.http", "`address` for HTTP, host or host:port (default port 7460)"},
	"grpc-addr":        {"addresses.grpc", "`address` for gRPC, host or host:port (default port 7461)"},
	"raft-addr":        {"addresses.raft", "`address` for Raft, host or host:port (default port 7462)"},
	"gossip-addr":      {"addresses.gossip", "`address` for gossip, host or host:port (default port 7463)"},
	"bootstrap-expect": {"server.bootstrap_expect", "`number` of servers that bootstrap the cluster: 1, 3 or 5 (default 0, which joins an existing cluster)"},
	"join":             {"server.join", "gossip `addresses` of other servers, host or host:port, separated by commas"},
	"servers":          {"agent.servers", "gRPC `addresses` of servers, host or host:port, separated by commas"},
	"pool":             {"agent.pool", "node `pool` (default \"default\")"},
	"meta":             {"agent.meta", "node metadata as `key=value` pairs, separated by commas"},
	"drivers":          {"agent.drivers", "built-in `drivers` to enable, separated by commas (default container,exec,qemu)"},
	"plugin-dir":       {"agent.plugin_dir", "`directory` of driver plugins, which are executables named berth-driver-<name>"},
}

// Flag names by role.
var (
	CommonFlags = []string{"data-dir", "name", "log-level", "log-format"}
	ServerFlags = []string{"bind", "http-addr", "grpc-addr", "raft-addr", "gossip-addr", "bootstrap-expect", "join"}
	AgentFlags  = []string{"servers", "pool", "meta", "drivers", "plugin-dir"}
)

// Register adds -config and the named flags to cmd.
func (f *Flags) Register(cmd *cobra.Command, names ...[]string) {
	cmd.Flags().StringArrayVar(&f.Config, "config", nil, "configuration `file` or directory; repeatable (default "+config.DefaultDir+", if it exists)")
	values := map[string]*string{}
	for _, name := range slices.Concat(names...) {
		values[name] = cmd.Flags().String(name, "", FlagSettings[name].Doc)
	}
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		f.settings = map[string]string{}
		for name, value := range values {
			if cmd.Flags().Changed(name) {
				f.settings[name] = *value
			}
		}
		f.DataDir = f.settings["data-dir"]
		return run(cmd, args)
	}
}

// Load reads the configuration. Flags override the environment, which overrides files.
func (f *Flags) Load(getenv func(string) string) (*config.Config, error) {
	cfg, err := config.Load(f.Config, getenv)
	if err != nil {
		return nil, err
	}
	configuredDir := cfg.DataDir
	for _, name := range slices.Sorted(maps.Keys(f.settings)) {
		if err := cfg.Set("-"+name, FlagSettings[name].path, f.settings[name]); err != nil {
			return nil, err
		}
	}
	switch {
	case f.FakeNodes < 0 || f.FakeNodes > MaxFakeNodes:
		return nil, problem.New(problem.Invalid, "-fake-nodes", "the number of nodes must be from 1 to %d, got %d", MaxFakeNodes, f.FakeNodes)
	case f.FakeNodes > 1 && f.FakeHardware == "":
		return nil, problem.New(problem.Invalid, "-fake-nodes", "several nodes cannot share this host's hardware").WithRemedy("add -dev -fake-hardware h100")
	case f.Dev:
		if err := f.makeDev(cfg, configuredDir, getenv); err != nil {
			return nil, err
		}
	case f.FakeHardware != "":
		return nil, problem.New(problem.Invalid, "-fake-hardware", "a simulated node cannot join a real cluster").WithRemedy("add -dev")
	case f.Role == "server":
		cfg.Server.Enabled = true
	default:
		cfg.Agent.Enabled = true
	}
	return cfg, cfg.Check()
}

// holdsSecuredCluster reports whether the data directory has a server's keys, or is that of the configured secured server.
func holdsSecuredCluster(cfg *config.Config, configuredDir string) bool {
	dir, err := os.Stat(cfg.DataDir)
	if err != nil {
		return false
	}
	_, noKeys := os.Stat(filepath.Join(cfg.DataDir, "keys", "server.json"))
	configured, err := os.Stat(configuredDir)
	return noKeys == nil || cfg.Server.KeysFile != "" && err == nil && os.SameFile(dir, configured)
}

// makeDev configures a single server and agent on loopback. configuredDir is the data directory without the flags.
func (f *Flags) makeDev(cfg *config.Config, configuredDir string, getenv func(string) string) error {
	cfg.Server.Enabled, cfg.Agent.Enabled = true, true
	cfg.Server.BootstrapExpect, cfg.Server.Join, cfg.Agent.Servers = 1, nil, nil
	if f.DataDir == "" && getenv("BERTH_DATA_DIR") == "" {
		cfg.DataDir = "" // use a temporary directory, never the data directory of a real daemon
	}
	if holdsSecuredCluster(cfg, configuredDir) {
		return problem.New(problem.Invalid, "-dev", "%s has the data of a secured cluster, which development mode would serve without authentication", cfg.DataDir).
			WithRemedy("choose another data directory, or run `berth server` without -dev")
	}
	// The keys of a real cluster on this host must not be used.
	if cfg.Server.KeysFile != "" {
		cfg.Auth, cfg.Advertise, cfg.Bind = config.Auth{}, config.Endpoints{}, cmp.Or(f.settings["bind"], config.Default().Bind)
	}
	cfg.Server.KeysFile, cfg.Agent.KeysFile = "", ""
	for _, listen := range []string{cfg.Bind, cfg.Addresses.HTTP, cfg.Addresses.GRPC, cfg.Addresses.Raft, cfg.Addresses.Gossip} {
		host := listen
		if h, _, err := net.SplitHostPort(listen); err == nil {
			host = h
		}
		if ip := net.ParseIP(strings.Trim(host, "[]")); host != "" && host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			return problem.New(problem.Invalid, "-dev", "development mode listens only on loopback, and %s is not a loopback address", host).
				WithRemedy("omit the address, or run `berth server` and `berth agent` without -dev")
		}
	}
	return nil
}
