package config

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
)

// DefaultDir is the configuration directory that is used when none is specified.
const DefaultDir = "/etc/berth.d"

// Load applies the named files and directories, and then the environment, to the defaults. Without
// names, it reads DefaultDir if that exists.
func Load(names []string, getenv func(string) string) (*Config, error) {
	files, err := Files(names)
	if err != nil {
		return nil, err
	}
	c := Default()
	if err := c.ReadFiles(files); err != nil {
		return nil, err
	}
	return c, c.ReadEnv(getenv)
}

// Files expands each directory in names to its *.hcl files, sorted by name.
func Files(names []string) ([]string, error) {
	if len(names) == 0 {
		found, err := listHCLFiles(DefaultDir)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		}
		return found, err
	}
	var files []string
	for _, name := range names {
		info, err := os.Stat(name)
		if err != nil {
			return nil, readError(name, err)
		}
		if !info.IsDir() {
			files = append(files, name)
			continue
		}
		found, err := listHCLFiles(name)
		if err != nil {
			return nil, err
		}
		files = append(files, found...)
	}
	return files, nil
}

func listHCLFiles(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, readError(dir, err)
	}
	var files []string
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".hcl" && !e.IsDir() {
			files = append(files, filepath.Join(dir, e.Name()))
		}
	}
	slices.Sort(files)
	return files, nil
}

func readError(name string, err error) error {
	var p *fs.PathError
	if errors.As(err, &p) {
		err = p.Err
	}
	return problem.New(problem.Invalid, name, "cannot read the configuration: %w", err)
}

// ReadFiles applies files to c, and reports the errors in all of them.
func (c *Config) ReadFiles(files []string) error {
	all := &jobspec.Errors{}
	for _, name := range files {
		src, err := readFile(name)
		if err != nil {
			return err
		}
		var parseErrs *jobspec.Errors
		if err := c.Parse(name, src); errors.As(err, &parseErrs) {
			all.Diagnostics = append(all.Diagnostics, parseErrs.Diagnostics...)
			all.More += parseErrs.More
		} else if err != nil {
			return err
		}
	}
	if len(all.Diagnostics) > 0 {
		return all
	}
	return nil
}

func readFile(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, readError(name, err)
	}
	defer f.Close()
	src, err := io.ReadAll(io.LimitReader(f, MaxFileBytes+1))
	if err != nil {
		return nil, readError(name, err)
	}
	return src, nil
}

// ReadEnv applies environment variables such as BERTH_DATA_DIR and BERTH_PORTS_HTTP to c.
func (c *Config) ReadEnv(getenv func(string) string) error {
	next := *c
	var causes []*problem.Error
	walk(&next, func(f field) {
		text := getenv(envName(f.path))
		if text == "" {
			return
		}
		if verr := f.setText(text); verr != nil {
			causes = append(causes, problem.New(problem.Invalid, envName(f.path), "%s", verr.reason).WithRemedy("%s", verr.hint))
		}
	})
	if len(causes) > 0 {
		return problem.Join(problem.Invalid, "invalid environment variables", causes)
	}
	*c = next
	return nil
}

// Set sets the setting at path from a flag's value. flag is the name to use in errors.
func (c *Config) Set(flag, path, text string) error {
	var err error
	walk(c, func(f field) {
		if f.path != path {
			return
		}
		if verr := f.setText(text); verr != nil {
			err = problem.New(problem.Invalid, flag, "%s", verr.reason).WithRemedy("%s", verr.hint)
		}
	})
	return err
}

// Check validates the constraints between settings.
func (c *Config) Check() error {
	var causes []*problem.Error
	report := func(field, remedy, format string, args ...any) {
		causes = append(causes, problem.New(problem.Invalid, field, format, args...).WithRemedy("%s", remedy))
	}
	c.Agent.Devices.check(report)
	c.Agent.Repair.check(report)
	c.Agent.Conditions.check(report)
	c.Agent.Metal.check(c.Agent.Drivers, report)
	low, high := c.Agent.MinPort, c.Agent.MaxPort
	low = cmp.Or(low, 20000)
	high = cmp.Or(high, 32000)
	if low > high {
		report("agent.min_port", "set it to at most agent.max_port", "the dynamic port range %d-%d is empty", low, high)
	}
	if first, last := c.Agent.Qemu.MigrationMinPort, c.Agent.Qemu.MigrationMaxPort; first+last != 0 && (first == 0 || last <= first) {
		report("agent.qemu.migration_min_port", "set migration_min_port and migration_max_port to a range of at least two ports", "invalid migration port range %d-%d", first, last)
	}
	if enabled := c.OTLP.Traces || c.OTLP.Logs; enabled && c.OTLP.Endpoint == "" {
		report("otlp.endpoint", "set it to the collector's URL, such as http://collector:4318", "an export is enabled, but has no endpoint")
	} else if !enabled && c.OTLP.Endpoint != "" {
		report("otlp", "set traces = true on servers, or logs = true on agents", "an endpoint is set, but no export is enabled")
	}
	if strings.HasSuffix(c.OTLP.Endpoint, "/v1/traces") || strings.HasSuffix(c.OTLP.Endpoint, "/v1/logs") {
		report("otlp.endpoint", "remove /v1/traces or /v1/logs, which Berth appends", "not a base URL")
	}
	if (c.TLS.CertFile == "") != (c.TLS.KeyFile == "") {
		report("tls", "set both or neither", "only one of cert_file and key_file is set")
	}
	if n := c.Server.BootstrapExpect; n > 0 && n%2 == 0 {
		report("server.bootstrap_expect", "use 1, 3 or 5", "%d servers tolerate no more failures than %d", n, n-1)
	}
	if size := c.Server.History.MaxSize; size != 0 && size < 16 {
		report("server.history.max_size", "use at least 16MiB", "%d MiB is too small for the history", size)
	}
	ports := map[int]string{}
	for _, p := range []struct {
		name string
		port int
	}{{"http", c.Ports.HTTP}, {"grpc", c.Ports.GRPC}, {"raft", c.Ports.Raft}, {"gossip", c.Ports.Gossip}} {
		if other := ports[p.port]; other != "" && p.port != 0 {
			report("ports."+p.name, "use a different port for each", "port %d is already used for %s", p.port, other)
		}
		ports[p.port] = p.name
	}
	return problem.Join(problem.Invalid, "invalid configuration", causes)
}
