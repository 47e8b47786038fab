package networkkind

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// VPN is the kind "vpn".
var VPN = &resource.Kind[*berthv1.VPN]{
	Info: resource.Info{
		Name: "vpn", Description: "An IPsec tunnel between a router and a remote site.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"vpn"},
		Addressing: resource.HeldIn("address", "external_network"),
	},
	Example: &berthv1.VPN{
		Router: "main", ExternalNetwork: "public", RemoteAddress: "198.51.100.7", RemoteSubnets: []string{"192.168.0.0/16"}, Key: "vpn/office",
	},
	Validate: validateVPN,
	Variables: func(v *berthv1.VPN) []resource.Variable {
		return []resource.Variable{{Name: v.GetKey(), OnNodes: true}}
	},
	Refs: func(v *berthv1.VPN) []resource.Ref {
		return slices.Concat(resource.RefsTo("router", v.GetRouter()), resource.RefsTo("external_network", v.GetExternalNetwork()), resource.RefsTo("network", v.GetNetworks()...))
	},
	// The remote gateway receives a hash of the key, from which a weak key can be recovered.
	Needs: func(*berthv1.VPN) []resource.Need { return []resource.Need{{Capability: "secret-read", Field: "key"}} },
	Columns: []resource.Column[*berthv1.VPN]{
		{Title: "router", Value: (*berthv1.VPN).GetRouter},
		{Title: "remote", Value: (*berthv1.VPN).GetRemoteAddress},
		{Title: "remote subnets", Value: func(v *berthv1.VPN) string { return resource.Abridge(v.GetRemoteSubnets()) }},
	},
	Details: []resource.Detail{{Title: "address", Field: "address"}, {Title: "tunnel", Field: "tunnel"}, {Title: "node", Field: "node"}, {Title: "dns", Field: "dns_servers"}},
}

var (
	ikeIdentity = resource.Pattern(`^[A-Za-z0-9][A-Za-z0-9.@:_-]{0,252}$`)
	keyVariable = resource.Pattern(`^[A-Za-z0-9][A-Za-z0-9._/-]{0,255}$`)
)

// The algorithms of proposals, by strongSwan's names.
var (
	ciphers     = []string{"aes128", "aes192", "aes256"}
	aeadCiphers = []string{"aes128gcm16", "aes256gcm16", "chacha20poly1305"}
	hashes      = []string{"sha1", "sha256", "sha384", "sha512"}
	prfs        = []string{"prfsha256", "prfsha384", "prfsha512"}
	dhGroups    = []string{"modp2048", "modp3072", "modp4096", "ecp256", "ecp384", "ecp521", "curve25519"}
)

// checkProposal checks a list of algorithms that are joined by hyphens.
func checkProposal(text string, ike bool) error {
	known, names := slices.Concat(ciphers, aeadCiphers, hashes, dhGroups), strings.Split(text, "-")
	if ike {
		known = append(known, prfs...)
	}
	for i, name := range names {
		if !slices.Contains(known, name) || slices.Contains(names[:i], name) {
			return fmt.Errorf("unknown or repeated algorithm %.40q; the algorithms are %s", name, strings.Join(known, ", "))
		}
	}
	has := func(class []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(class, name) })
	}
	switch {
	case has(ciphers) == has(aeadCiphers):
		return fmt.Errorf("proposal %s needs either CBC ciphers or AEAD ciphers", text)
	case has(ciphers) && !has(hashes):
		return fmt.Errorf("proposal %s needs a hash such as sha256", text)
	case has(aeadCiphers) && has(hashes):
		return fmt.Errorf("proposal %s has an AEAD cipher, which takes no hash", text)
	case ike && has(aeadCiphers) && !has(prfs):
		return fmt.Errorf("proposal %s needs a PRF such as prfsha256", text)
	case ike && !has(dhGroups):
		return fmt.Errorf("proposal %s needs a group such as modp2048", text)
	}
	return nil
}

func validateVPN(v *berthv1.VPN) error {
	var seen []netip.Prefix
	if err := cmp.Or(
		resource.CheckNames("router", 1, v.GetRouter()), resource.CheckNames("external_network", 1, v.GetExternalNetwork()), resource.CheckNames("networks", 64, v.GetNetworks()...),
		resource.CheckList("remote_address", []string{v.GetRemoteAddress()}, 1, "use the remote gateway's IP address", CheckUnicast),
		resource.MatchAll("key", keyVariable, "vpn/office", v.GetKey()),
		resource.MatchAll("local_id", ikeIdentity, "cloud.example.com", cmp.Or(v.GetLocalId(), "unset")),
		resource.MatchAll("remote_id", ikeIdentity, "office.example.com", cmp.Or(v.GetRemoteId(), "unset")),
		resource.CheckList("ike_proposals", v.GetIkeProposals(), 8, `use a value such as "aes256-sha256-modp2048"`, func(text string) error { return checkProposal(text, true) }),
		resource.CheckList("esp_proposals", v.GetEspProposals(), 8, `use a value such as "aes256gcm16-ecp384"`, func(text string) error { return checkProposal(text, false) }),
		resource.CheckList("remote_subnets", v.GetRemoteSubnets(), 32, `list the remote site's own subnets, such as "192.168.0.0/16"`, func(text string) error {
			p, _ := tenantnet.ParsePrefix(text)
			if slices.ContainsFunc(seen, p.Overlaps) {
				return fmt.Errorf("%s overlaps another remote subnet", p)
			}
			seen = append(seen, p)
			return checkRoutable(text)
		}),
	); err != nil {
		return err
	}
	remote, _ := tenantnet.ParseAddress(v.GetRemoteAddress())
	if i := slices.IndexFunc(seen, func(p netip.Prefix) bool { return p.Contains(remote) }); i >= 0 {
		return resource.Invalid("remote_subnets", "%s contains the remote gateway %s", seen[i], remote).WithRemedy("list only the subnets behind the gateway")
	}
	switch address, err := tenantnet.ParseAddress(v.GetAddress()); {
	case v.GetAddress() == "":
	case err != nil:
		return resource.Invalid("address", "%w", err)
	case address == remote:
		return resource.Invalid("remote_address", "%s is the tunnel's own address", remote).WithRemedy("use the remote gateway's IP address")
	case address.Is4() != remote.Is4():
		return resource.Invalid("address", "%s and %s are of different address families", address, remote)
	}
	return nil
}

func admitVPN(a resource.Admission, v *berthv1.VPN) error {
	if router := a.Resource(Router.Ref(a.Ref.GetNamespace(), v.GetRouter())); router != nil {
		for _, name := range v.GetNetworks() {
			if !slices.Contains(Router.Spec(router).GetNetworks(), name) {
				return resource.Conflict("networks", "network %q is not on router %q", name, v.GetRouter()).WithRemedy("add it to the router first")
			}
		}
	}
	segments := append(routedSegments(a, v.GetRouter()), segmentOf(a, "external_network", "", v.GetExternalNetwork(), nil))
	return cmp.Or(
		admitFloatingIP(a, &berthv1.FloatingIP{ExternalNetwork: v.GetExternalNetwork(), Address: v.GetAddress()}),
		checkDisjoint("remote_subnets", Prefixes(v.GetRemoteSubnets()), segments))
}
