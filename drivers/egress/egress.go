// Package egress restricts what a node downloads on behalf of a job. Artifacts, images and backups
// use it, and so can a driver plugin that fetches URLs.
//
// Link-local addresses are blocked, because cloud metadata services there hand out the host's
// credentials. The check applies to the address that is dialed, so it covers redirects and DNS
// answers that change between lookups.
package egress

import (
	"context"
	"net"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/internal/lib/linklocal"
	"github.com/berthd/berth/problem"
)

// DialFunc has the signature of net.Dialer.DialContext.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// Policy lists what the operator allows. A nil Policy blocks link-local addresses and does not
// restrict files.
type Policy struct {
	// AllowAddresses are exempt from blocking.
	AllowAddresses []netip.Prefix
	// HostDirs are the directories that file URLs may name.
	HostDirs []string
	// Lookup replaces net.Resolver.LookupNetIP if it is not nil.
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)
	// Dial replaces the transport's dialer if it is not nil. It receives only allowed IP addresses.
	Dial DialFunc
}

func (p *Policy) blocks(ip netip.Addr) bool {
	ip = ip.WithZone("").Unmap() // prefixes match neither zoned nor mapped addresses
	contains := func(prefix netip.Prefix) bool { return prefix.Contains(ip) }
	return linklocal.Contains(ip) && !slices.ContainsFunc(p.AllowAddresses, contains)
}

// blockedError is of kind Invalid, so that the agent does not retry.
func blockedError(host string, ip netip.Addr) error {
	return problem.New(problem.Invalid, "", "connection to %s is blocked: %s is a link-local or metadata address", host, ip.Unmap()).
		WithRemedy("add the address to agent.fetch.allow_addresses in the node's configuration")
}

// ResolveFile resolves the symbolic links in path, and checks that the result is in HostDirs.
// The error does not reveal whether a file outside HostDirs exists.
func (p *Policy) ResolveFile(path string) (string, error) {
	if p == nil {
		return filepath.EvalSymlinks(path)
	}
	if path = filepath.Clean(path); p.inHostDirs(path) {
		if resolved, err := filepath.EvalSymlinks(path); err != nil || p.inHostDirs(resolved) {
			return resolved, err
		}
	}
	return "", problem.New(problem.Invalid, "source", "host file %s is outside the allowed directories", path).
		WithRemedy("add its directory to agent.fetch.host_dirs in the node's configuration")
}

func (p *Policy) inHostDirs(path string) bool {
	within := func(dir string) bool {
		rel, err := filepath.Rel(dir, path)
		return err == nil && filepath.IsLocal(rel)
	}
	return slices.ContainsFunc(p.HostDirs, func(dir string) bool {
		resolved, err := filepath.EvalSymlinks(dir)
		return within(dir) || err == nil && within(resolved)
	})
}
