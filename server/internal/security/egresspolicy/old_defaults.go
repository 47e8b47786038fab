package egresspolicy

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/health/healthkind"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
)

const (
	// reportLookups limits the time that one report spends on names. Later reports resolve the rest.
	reportLookups = 2 * time.Second
	answerTTL     = 10 * time.Minute
)

// exceptionFinder lists the addresses that tenants have used since before the policy, and that it denies.
type exceptionFinder struct {
	lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)

	mu      sync.Mutex
	answers map[string][]netip.Addr
	expiry  time.Time
}

func (f *exceptionFinder) find(r *feature.Report) {
	policy := r.View.Resource(securitykind.EgressPolicyRef())
	if policy == nil || r.View.Authority() == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if r.Now.After(f.expiry) {
		f.answers, f.expiry = map[string][]netip.Addr{}, r.Now.Add(answerTTL)
	}
	ctx, cancel := context.WithTimeout(context.Background(), reportLookups)
	defer cancel()
	rules := egress.NewRules(securitykind.EgressStatus(policy))
	add := func(p feature.Problem, addresses []string) {
		if denied := f.denied(ctx, rules, addresses); len(denied) > 0 {
			p.NextStep = fmt.Sprintf("have an operator add %s to allow_addresses in the resource egress_policy", strings.Join(denied, ", "))
			r.Add(p)
		}
	}
	for _, g := range r.LiveGroups() {
		if !g.Job.GetByTenant() && g.Job.GetSubmitTime().AsTime().Before(policy.GetCreateTime().AsTime()) && g.ByTenant() {
			add(g.Problem("egress", "downloads from an address that tenants may no longer reach", "its next version will fail to download", ""), sourcesOf(g.Group))
		}
	}
	for n := range r.View.Resources(healthkind.Notification.Name, "") {
		if spec := healthkind.Notification.Spec(n); n.GetByTenant() && n.GetSpecRevision() < policy.GetCreateRevision() {
			add(feature.About(n, "egress", "sends to an address that tenants may no longer reach", "its messages are not delivered"),
				[]string{endpointOf(spec.GetUrl()), spec.GetMail().GetServer()})
		}
	}
}

// denied returns the quoted endpoints that the rules deny, for addresses of the form HOST:PORT.
func (f *exceptionFinder) denied(ctx context.Context, rules egress.Rules, addresses []string) (denied []string) {
	for _, address := range addresses {
		host, portText, err := net.SplitHostPort(address)
		port, portErr := strconv.ParseUint(portText, 10, 16)
		if err != nil || portErr != nil {
			continue
		}
		ips, known := f.answers[host]
		if !known {
			if ips, _ = f.lookup(ctx, "ip", host); ctx.Err() == nil {
				f.answers[host] = ips
			}
		}
		// One allowed address is enough for a connection.
		if len(ips) > 0 && !slices.ContainsFunc(ips, func(ip netip.Addr) bool { return rules.Allows(netip.AddrPortFrom(ip, uint16(port))) }) {
			denied = append(denied, strconv.Quote(netip.AddrPortFrom(ips[0].Unmap(), uint16(port)).String()))
		}
	}
	slices.Sort(denied)
	return slices.Compact(denied)
}

// sourcesOf returns the HOST:PORT of a group's artifacts, registries and VM images.
func sourcesOf(g *berthv1.Group) (addresses []string) {
	for _, t := range g.GetTasks() {
		for _, a := range t.GetArtifacts() {
			addresses = append(addresses, endpointOf(strings.TrimPrefix(a.GetSource(), "git::")), endpointOf(strings.TrimPrefix(a.GetChecksum(), "file:")))
		}
		switch config := t.GetConfig().GetFields(); t.GetDriver() {
		case "container":
			if registry, _, ok := strings.Cut(config["image"].GetStringValue(), "/"); ok && strings.ContainsAny(registry, ".:") {
				addresses = append(addresses, endpointOf("https://"+registry))
			}
		case "qemu":
			blocks := slices.Concat(config["disks"].GetListValue().GetValues(), config["cdroms"].GetListValue().GetValues())
			for _, block := range append(blocks, structpb.NewStructValue(t.GetConfig())) {
				for _, key := range []string{"image", "signature", "kernel", "initrd"} {
					addresses = append(addresses, endpointOf(block.GetStructValue().GetFields()[key].GetStringValue()))
				}
			}
		}
	}
	return addresses
}

var schemePorts = map[string]string{"http": "80", "https": "443", "oci": "443"}

// endpointOf returns the HOST:PORT of a URL, or "".
func endpointOf(text string) string {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || strings.HasSuffix(u.Host, ":") {
		return ""
	}
	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), schemePorts[u.Scheme]))
}
