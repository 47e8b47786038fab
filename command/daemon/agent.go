package daemon

import (
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/exec"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/drivers/qemu"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/internal/fleet/checkfiles"
	"github.com/berthd/berth/problem"
)

// newAgent creates the agent and opens its store.
func (d *daemon) newAgent() error {
	cfg := d.cfg
	dir, err := filepath.Abs(cfg.DataDir)
	if err != nil {
		return problem.New(problem.Invalid, "data_dir", "%w", err)
	}
	servers, err := d.agentServers()
	if err != nil {
		return err
	}
	tlsConfig, certificate, err := d.agentTLS()
	if err != nil {
		return err
	}
	all, err := d.allDrivers()
	if err != nil {
		return err
	}
	collector, err := d.collector(cfg.OTLP.Logs)
	if err != nil {
		return err
	}
	dns := agent.DNS{Address: cfg.Agent.DNS.Address, TTL: cfg.Agent.DNS.TTL}
	if cfg.Agent.DNS.Disabled {
		dns.Address = ""
	}
	taints, err := config.ParseTaints(cfg.Agent.Taints)
	if err != nil {
		return err
	}
	backups := cfg.Agent.Backups
	if _, err := os.Stat(filepath.Join(dir, "backups")); err == nil && len(backups) == 0 && d.opts.Dev {
		backups = []string{filepath.Join(dir, "backups")}
	}
	a, err := agent.New(agent.Config{
		Devices: Devices(cfg.Agent.Devices, d.opts.FakeHardware), Conditions: d.conditions(),
		DataDir: dir, Name: cfg.Name, Region: cfg.Region, Pool: cfg.Agent.Pool, Meta: cfg.Agent.Meta, Taints: taints,
		Servers: servers, TLS: tlsConfig, Certificate: certificate, Logger: d.log, RecentLog: d.recent.String, Drivers: all, Shim: exec.ShimProgram,
		Reserved: d.reserved(), ServerPorts: []uint32{uint32(cfg.Ports.HTTP), uint32(cfg.Ports.GRPC), uint32(cfg.Ports.Raft), uint32(cfg.Ports.Gossip)},
		Address: cfg.Agent.Address, MinPort: uint32(cfg.Agent.MinPort), MaxPort: uint32(cfg.Agent.MaxPort),
		Disk:    agent.DiskPolicy{Enforce: cfg.Agent.Disk.Enforce, MinFreeMiB: uint64(cfg.Agent.Disk.MinFree)},
		Network: agent.Network(cfg.Agent.Network), Metal: metalConfig(cfg.Agent), ImagePeers: imagePeers(cfg.Agent.ImagePeers),
		Version: d.opts.Version.GetVersion(), MaxDeadAllocs: cfg.Agent.MaxDead, DNS: dns, Backups: backups, Storage: cfg.Agent.Storage,
		DiskDir: cfg.Agent.DiskDir, HostVolumes: cfg.Agent.HostVolumes, Egress: d.egressPolicy(), MetricsAddress: cfg.Agent.Metrics.Address, LogCollector: collector,
		OVN: agent.OVN{
			Address: cfg.Agent.OVN.Address, PhysicalNetworks: cfg.Agent.OVN.PhysicalNetworks, AttachUnderlay: cfg.Agent.OVN.AttachUnderlay,
			Private: d.opts.Dev,
		},
		Repair:     agent.Repair{RebootCommand: cfg.Agent.Repair.RebootCommand, Components: cfg.Agent.Repair.Commands()},
		MayRestart: func() bool { return !hostStopping(d.opts.Getenv) },
	})
	if err != nil {
		return err
	}
	d.agent, d.images, d.egressRules, d.reconfigure = a, a.Images, a.EgressRules, a.Reconfigure
	if d.opts.Dev {
		d.stopWorkloads = a.StopWorkloads
	}
	return nil
}

// agentServers returns the addresses that the agent dials first.
func (d *daemon) agentServers() ([]string, error) {
	servers := config.WithPort(d.cfg.Agent.Servers, config.PortGRPC)
	if d.grpcAddress != "" {
		// Prefer the in-process server, which is always reachable.
		servers = append([]string{d.grpcAddress}, servers...)
	}
	if len(servers) == 0 {
		return nil, problem.New(problem.Invalid, "agent.servers", "no servers are configured").
			WithRemedy("set -servers, BERTH_AGENT_SERVERS or agent { servers = [...] }, or start a development cluster with `berth agent -dev`")
	}
	return servers, nil
}

// allDrivers returns the built-in drivers and the plugins. A plugin replaces a driver of the same name.
func (d *daemon) allDrivers() ([]drivers.Driver, error) {
	all, err := d.drivers()
	if err != nil {
		return nil, err
	}
	external, err := d.loadPlugins()
	if err != nil {
		return nil, err
	}
	for _, plugin := range external {
		all = append(slices.DeleteFunc(all, func(d drivers.Driver) bool { return d.Info().Name == plugin.Info().Name }), plugin)
	}
	return all, nil
}

// reserved returns the resources that the agent keeps for the host.
func (d *daemon) reserved() agent.Reserved {
	r := d.cfg.Agent.Reserved
	ports := make([]uint32, 0, len(r.Ports))
	for _, p := range r.Ports {
		ports = append(ports, uint32(p))
	}
	return agent.Reserved{CPUs: r.CPUs, MemoryMiB: uint64(r.Memory), DiskMiB: uint64(r.Disk), Ports: ports,
		DefaultMemory: r.Memory == 0 && d.opts.FakeHardware == ""}
}

// builtin holds the constructors of the built-in drivers.
var builtin = map[string]func(*daemon) (drivers.Driver, error){
	"mock": func(*daemon) (drivers.Driver, error) { return mock.New(mock.NewHost()), nil },
	"exec": newExec,
	"qemu": newQemu,

	"container": newContainer,
}

func newExec(d *daemon) (drivers.Driver, error) {
	cfg := d.cfg // a reload changes none of its paths
	return exec.New(exec.Config{Log: d.log, Private: func() []string { return cfg.PrivatePaths(d.opts.ConfigNames) }}), nil
}

func newQemu(d *daemon) (drivers.Driver, error) {
	dir, err := filepath.Abs(d.cfg.DataDir)
	if err != nil {
		return nil, problem.New(problem.Invalid, "data_dir", "%w", err)
	}
	q := d.cfg.Agent.Qemu
	dirs := q.ImageDirs
	if len(dirs) == 0 && d.opts.Dev {
		dirs = []string{"/"} // clients of a dev cluster are local, and can read these files anyway
	}
	ports := qemu.PortRange{Min: q.MigrationMinPort, Max: q.MigrationMaxPort}
	images := image.Config{
		Dir: filepath.Join(dir, "images"), MaxBytes: int64(q.ImageCache) << 20, HostDirs: dirs, PackageDir: checkfiles.Dir(), Keys: q.ImageKeys, Cluster: clusterImages{d}, Log: d.log,
		Egress: d.egressPolicy(),
	}
	return qemu.New(qemu.Config{
		User: q.User, AllowEmulation: q.AllowEmulation || d.opts.Dev, MemoryHeadroomMiB: uint64(q.MemoryHeadroom), MigrationPorts: ports, Log: d.log, Images: images,
	}), nil
}

// drivers creates the configured built-in drivers: by default container, exec and qemu.
func (d *daemon) drivers() ([]drivers.Driver, error) {
	names := d.cfg.Agent.Drivers
	if len(names) == 0 {
		names = []string{"container", "exec", "qemu"}
		if d.opts.Dev {
			names = append(names, "mock")
		}
	}
	var all []drivers.Driver
	for _, name := range names {
		if name == metalDriver {
			continue
		}
		newDriver := builtin[name]
		if newDriver == nil {
			builtinNames := slices.AppendSeq([]string{metalDriver}, maps.Keys(builtin))
			slices.Sort(builtinNames)
			return nil, problem.New(problem.Invalid, "agent.drivers", "unknown driver %q; the built-in drivers are %q", name, builtinNames)
		}
		driver, err := newDriver(d)
		if err != nil {
			return nil, err
		}
		all = append(all, driver)
	}
	return all, nil
}

// Devices converts the devices block to the agent's configuration.
func Devices(c config.Devices, fakeProfile string) *agent.Devices {
	d := &agent.Devices{
		Include: c.Include, Exclude: c.Exclude, KubeletPluginDir: c.KubeletPluginDir, NVIDIADriverRoot: c.NVIDIADriverRoot,
		FatalXids: c.FatalXids, FakeProfile: fakeProfile, IMEXChannels: map[string]int{},
	}
	for namespace, channel := range c.IMEXChannels {
		d.IMEXChannels[namespace], _ = strconv.Atoi(channel) // validated with the configuration
	}
	for _, pf := range c.SRIOV {
		first, _ := netip.ParsePrefix(pf.FirstAddress)
		d.SRIOV = append(d.SRIOV, agent.SRIOV{
			Name: pf.Name, VFs: pf.VFs, Network: pf.Network, VLAN: pf.VLAN, RateMbit: pf.RateMbit, MTU: pf.MTU,
			Trust: pf.Trust, DisableSpoofCheck: pf.DisableSpoofCheck, FirstAddress: first,
		})
	}
	return d
}
