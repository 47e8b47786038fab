package isolation

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

// Probe writes sample tables to the calling thread's network namespace, which must be a temporary one. It returns
// a problem.Unsupported if the kernel refuses them, and another error if it cannot tell.
func Probe() error {
	subnet := netip.MustParsePrefix("192.0.2.0/24")
	_, err := Sync(Bridge{Name: "probe", MAC: net.HardwareAddr{2, 0, 0, 0, 0, 1}, Subnets: []netip.Prefix{subnet}, Members: []Member{
		{Scope: "probe", Addresses: []netip.Addr{subnet.Addr().Next().Next()}, Port: "probe", Guest: true, Confined: true},
	}})
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.ENOMEM), errors.Is(err, unix.ENOBUFS), errors.Is(err, unix.EMFILE), errors.Is(err, unix.EINTR):
		return fmt.Errorf("cannot test nftables: %w", err)
	}
	return problem.New(problem.Unsupported, "", "the kernel refuses the bridge's nftables rules: %.200q", err.Error()).
		WithRemedy("reboot if the kernel has been upgraded; otherwise, use a kernel with CONFIG_NF_TABLES_BRIDGE, CONFIG_NF_TABLES_INET and CONFIG_NFT_CT")
}
