package doctor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"

	psnet "github.com/shirou/gopsutil/v3/net"

	"github.com/berthd/berth/command/config"
)

// endpoint is an address that a daemon listens on.
type endpoint struct {
	name, address, setting string
	networks               []string
	severity               Status
}

func checkPorts(ctx context.Context, cfg *config.Config) []Result {
	var results []Result
	server := func(name, address string, port int, networks ...string) {
		setting := fmt.Sprintf("bind, addresses.%s or ports.%[1]s", name)
		results = append(results, endpoint{name, cfg.Listen(address, port), setting, networks, Fail}.check(ctx))
	}
	if cfg.Server.Enabled {
		server("http", cfg.Addresses.HTTP, cfg.Ports.HTTP, "tcp")
		server("grpc", cfg.Addresses.GRPC, cfg.Ports.GRPC, "tcp")
		server("raft", cfg.Addresses.Raft, cfg.Ports.Raft, "tcp")
		server("gossip", cfg.Addresses.Gossip, cfg.Ports.Gossip, "tcp", "udp")
	}
	if dns := cfg.Agent.DNS; cfg.Agent.Enabled && !dns.Disabled {
		e := endpoint{"dns", cfg.Listen(dns.Address, config.PortDNS), "agent.dns.address", []string{"tcp", "udp"}, Warn}
		results = append(results, e.check(ctx))
	}
	return results
}

// check binds the address briefly. It never connects to the process that holds it.
func (e endpoint) check(ctx context.Context) Result {
	name, state := e.name+" port", "free"
	for _, network := range e.networks {
		err := tryListen(network, e.address)
		if err == nil {
			continue
		}
		if !errors.Is(err, syscall.EADDRINUSE) {
			return Result{name, e.severity, err.Error(), "change " + e.setting}
		}
		inUse := fmt.Sprintf("%s/%s is in use by ", e.address, network)
		switch pid, program := owner(ctx, network, e.address); program {
		case "berthd", "berth": // the second is a daemon of the last release, which has not restarted yet
			state = fmt.Sprintf("in use by berth (pid %d)", pid)
		case "":
			return Result{name, Warn, inUse + "an unidentified process", "identify it with: sudo ss -tulpn"}
		default:
			return Result{name, e.severity, fmt.Sprintf("%s%q (pid %d)", inUse, program, pid), "stop that process, or change " + e.setting}
		}
	}
	return pass(name, "%s is %s", e.address, state)
}

func tryListen(network, address string) (err error) {
	var socket io.Closer
	if network == "udp" {
		socket, err = net.ListenPacket(network, address)
	} else {
		socket, err = net.Listen(network, address)
	}
	if err != nil {
		return err
	}
	return socket.Close()
}

// owner returns the process that listens on an address, or zero values if it is not visible.
func owner(ctx context.Context, network, address string) (pid int32, program string) {
	host, port, _ := net.SplitHostPort(address)
	want := net.ParseIP(host)
	sockets, _ := psnet.ConnectionsWithoutUidsWithContext(ctx, network)
	for _, s := range sockets {
		ip := net.ParseIP(s.Laddr.IP)
		overlaps := want == nil || want.IsUnspecified() || ip.IsUnspecified() || ip.Equal(want)
		if overlaps && s.Raddr.Port == 0 && strconv.Itoa(int(s.Laddr.Port)) == port {
			comm, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", s.Pid))
			return s.Pid, strings.TrimSpace(string(comm))
		}
	}
	return 0, ""
}
