package plugins

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/hashicorp/go-hclog"
	goplugin "github.com/hashicorp/go-plugin"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/hostproc"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// processRecord is the stored record that identifies a running plugin process.
type processRecord struct {
	PID int `json:"pid"`
	// Start and Boot detect pid reuse.
	Start   string `json:"start"`
	Boot    string `json:"boot"`
	Network string `json:"network"`
	Address string `json:"address"`
	// Protocol is the negotiated version; 0 means 1.
	Protocol int `json:"protocol,omitempty"`
}

func (p *Plugin) file() string { return filepath.Join(p.cfg.StateDir, "plugin-"+p.cfg.Name+".json") }

// connect reattaches to the plugin process, or starts a new one.
func (p *Plugin) connect(ctx context.Context) (*link, error) {
	if r, ok := p.readRecord(); ok {
		l, err := p.attach(ctx, r)
		if err == nil {
			p.log.Info("reattached to plugin", "pid", r.PID)
			return l, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err() // the agent is shutting down; the plugin is not at fault
		}
		// The process is alive but unresponsive. Kill it, so that two never manage the same tasks.
		p.log.Warn("killing unresponsive plugin process", "pid", r.PID, "error", err)
		if r.alive() {
			_ = syscall.Kill(r.PID, syscall.SIGKILL)
		}
	}
	p.clearRecord()
	return p.launch(ctx)
}

func (p *Plugin) clientConfig() *goplugin.ClientConfig {
	return &goplugin.ClientConfig{
		HandshakeConfig: handshake, VersionedPlugins: versions(&grpcPlugin{}),
		AllowedProtocols: []goplugin.Protocol{goplugin.ProtocolGRPC}, StartTimeout: p.cfg.StartTimeout,
		Logger: hclog.NewNullLogger(), Stderr: &lineLog{log: p.log},
		SyncStdout: &lineLog{log: p.log}, SyncStderr: &lineLog{log: p.log},
	}
}

func (p *Plugin) attach(ctx context.Context, r *processRecord) (*link, error) {
	c := p.clientConfig()
	protocol := min(max(r.Protocol, minProtocol), maxProtocol)
	c.Plugins = c.VersionedPlugins[protocol] // go-plugin does not negotiate when it reattaches
	c.Reattach = &goplugin.ReattachConfig{
		Protocol: goplugin.ProtocolGRPC, ProtocolVersion: protocol,
		Addr: &net.UnixAddr{Net: r.Network, Name: r.Address}, Pid: r.PID,
	}
	l, err := p.open(ctx, goplugin.NewClient(c))
	if err == nil {
		l.protocol = protocol
	}
	return l, err
}

func (p *Plugin) launch(ctx context.Context) (*link, error) {
	if info, err := os.Stat(p.cfg.Path); err != nil || info.IsDir() || info.Mode()&0o111 == 0 {
		return nil, problem.New(problem.Unavailable, "plugin."+p.cfg.Name, "%s is not an executable", p.cfg.Path)
	}
	// Use a private directory: go-plugin's default location is accessible to all users.
	socketDir, err := os.MkdirTemp(p.cfg.SocketDir, "berth-plugin-")
	if err != nil {
		return nil, problem.New(problem.Unavailable, "", "creating the socket directory of plugin %s: %w", p.cfg.Name, err)
	}
	l, err := p.launchIn(ctx, socketDir)
	if err != nil {
		removeSocket(socketDir)
		return nil, err
	}
	return l, nil
}

// removeSocket removes a directory that contains only a socket.
func removeSocket(dir string) {
	sockets, _ := filepath.Glob(filepath.Join(dir, "plugin*"))
	for _, s := range sockets {
		_ = os.Remove(s)
	}
	_ = os.Remove(dir)
}

func (p *Plugin) launchIn(ctx context.Context, socketDir string) (*link, error) {
	c := p.clientConfig()
	c.Cmd = exec.Command(p.cfg.Path, p.cfg.Args...)
	c.Cmd.Env = append([]string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), goplugin.EnvUnixSocketDir + "=" + socketDir,
	}, p.cfg.Env...)
	// A new session shields the plugin from signals sent to the agent's terminal.
	c.Cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	c.SkipHostEnv = true
	client := goplugin.NewClient(c)
	l, err := p.open(ctx, client)
	if err != nil {
		client.Kill()
		return nil, err
	}
	l.protocol = client.NegotiatedVersion()
	if err := p.writeRecord(client.ReattachConfig(), l.protocol); err != nil {
		l.conn.Close()
		client.Kill()
		return nil, problem.New(problem.Unavailable, "", "recording the process of plugin %s: %w", p.cfg.Name, err)
	}
	p.log.Info("started plugin", "pid", client.ReattachConfig().Pid)
	return l, nil
}

// open connects and verifies that the plugin is the configured driver.
func (p *Plugin) open(ctx context.Context, client *goplugin.Client) (*link, error) {
	protocol, err := client.Client()
	if err != nil {
		return nil, problem.New(problem.Unavailable, "plugin."+p.cfg.Name, "%s failed the plugin handshake: %s", p.cfg.Path, firstLine(err)).
			WithRemedy("build it with a compatible version of package plugins")
	}
	raw, err := protocol.Dispense(pluginName)
	if err != nil {
		return nil, problem.New(problem.Unavailable, "plugin."+p.cfg.Name, "%s is not a driver plugin: %s", p.cfg.Path, firstLine(err))
	}
	l := raw.(*link)
	limited, cancel := context.WithTimeout(ctx, p.cfg.CallTimeout)
	defer cancel()
	got, err := l.service.GetDriver(limited, &berthv1.GetDriverRequest{})
	if err != nil {
		l.conn.Close()
		return nil, p.asProblem(ctx, err)
	}
	if got.GetName() != p.cfg.Name || got.GetVersion() == "" {
		l.conn.Close()
		return nil, problem.New(problem.Invalid, "plugin."+p.cfg.Name, "%s identifies itself as driver %q, version %q", p.cfg.Path, got.GetName(), got.GetVersion()).
			WithRemedy("give the plugin the same name as its driver")
	}
	info := drivers.Info{Name: got.GetName(), Version: got.GetVersion()}
	for _, c := range got.GetCapabilities() {
		info.Capabilities = append(info.Capabilities, drivers.Capability(c))
	}
	p.mu.Lock()
	p.info = info
	p.mu.Unlock()
	return l, nil
}

// firstLine shortens go-plugin's errors, which include lengthy advice.
func firstLine(err error) string {
	for line := range strings.Lines(err.Error()) {
		if line = strings.TrimSpace(line); line != "" {
			return line
		}
	}
	return "no reason given"
}

// End terminates the plugin process without stopping its tasks. Call it after Run has returned.
func (p *Plugin) End() error {
	if r, ok := p.readRecord(); ok {
		if err := syscall.Kill(r.PID, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
			return problem.New(problem.Internal, "", "terminating plugin %s: %w", p.cfg.Name, err)
		}
	}
	p.clearRecord()
	return nil
}

// clearRecord removes the record and socket of a dead process. The recorded path is not trusted,
// so nothing but a socket is deleted.
func (p *Plugin) clearRecord() {
	b, err := os.ReadFile(p.file())
	if err != nil {
		return
	}
	var r processRecord
	if json.Unmarshal(b, &r) == nil && strings.HasPrefix(filepath.Base(filepath.Dir(r.Address)), "berth-plugin-") {
		removeSocket(filepath.Dir(r.Address))
	}
	_ = os.Remove(p.file())
}

func (p *Plugin) writeRecord(c *goplugin.ReattachConfig, protocol int) error {
	r := processRecord{PID: c.Pid, Start: hostproc.StartTime(c.Pid), Boot: hostproc.BootID(), Network: c.Addr.Network(), Address: c.Addr.String(), Protocol: protocol}
	return jsonfile.Write(p.file(), r, 0o600, atomicfile.NoSync)
}

// readRecord returns the recorded process if it is alive.
func (p *Plugin) readRecord() (*processRecord, bool) {
	b, err := os.ReadFile(p.file())
	if err != nil {
		return nil, false
	}
	r := &processRecord{}
	if err := json.Unmarshal(b, r); err != nil || r.PID <= 1 || r.Address == "" {
		p.log.Warn("plugin process record is corrupt", "file", p.file())
		return nil, false
	}
	return r, r.alive()
}

func (r *processRecord) alive() bool {
	return r.Boot == hostproc.BootID() && r.Start != "" && r.Start == hostproc.StartTime(r.PID)
}

// lineLog turns each line of a plugin's output into a log record.
type lineLog struct {
	log  *slog.Logger
	rest string
}

func (w *lineLog) Write(b []byte) (int, error) {
	w.rest += string(b)
	for {
		line, rest, complete := strings.Cut(w.rest, "\n")
		if !complete && len(line) < 8<<10 {
			return len(b), nil
		}
		if w.rest = rest; strings.TrimSpace(line) != "" {
			w.log.Info("plugin output", "line", strings.TrimSpace(line))
		}
	}
}
