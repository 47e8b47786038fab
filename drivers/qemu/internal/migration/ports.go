package migration

import (
	"errors"
	"net"
	"strconv"
	"syscall"

	"github.com/berthd/berth/problem"
)

// PortRange is an inclusive range of TCP ports. With the zero value, the kernel chooses.
type PortRange struct{ Min, Max int }

// listen listens on the first free port of the range.
func (r PortRange) listen(host string) (net.Listener, error) {
	for port := r.Min; port <= r.Max; port++ {
		l, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		if err == nil {
			return l, nil
		}
		if !errors.Is(err, syscall.EADDRINUSE) {
			return nil, unavailable("listening for a migration", err)
		}
	}
	return nil, problem.New(problem.Unavailable, "agent.qemu.migration_max_port", "all migration ports from %d to %d are in use", r.Min, r.Max).
		WithRemedy("widen the range: each incoming migration needs two ports")
}

// uri returns an address at which QEMU listens on the first free port of the range.
func (r PortRange) uri(host string) (string, error) {
	uri := "tcp:" + net.JoinHostPort(host, strconv.Itoa(r.Min))
	if r.Max == 0 {
		return uri, nil
	}
	l, err := r.listen(host) // QEMU's error for an exhausted range does not name the range
	if err != nil {
		return "", err
	}
	return uri + ",to=" + strconv.Itoa(r.Max), l.Close()
}
