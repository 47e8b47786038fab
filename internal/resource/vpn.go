package resource

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lazyregexp"
	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// VPN is the kind "vpn".
var VPN = &Kind[*berthv1.VPN]{
	Info: Info{
		Name: "vpn", Description: "An IPsec tunnel between a router and a remote site.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"vpn"},
		Addressing: heldIn("address", "external_network"),
	},
	Example: &berthv1.VPN{
		Router: "main", ExternalNetwork: "public", RemoteAddress: "198.51.100.7", RemoteSubnets: []string{"192.168.0.0/16"}, Key: "vpn/office",
	},
	Validate:  validateVPN,
	Variables: func(v *berthv1.VPN) []Variable { return []Variable{{Name: v.GetKey(), OnNodes: true}} },
	Refs: func(v *berthv1.VPN) []Ref {
		return slices.Concat(refsTo("router", v.GetRouter()), refsTo("external_network", v.GetExternalNetwork()), refsTo("network", v.GetNetworks()...))
	},
	// The remote gateway receives a hash of the key, from which a weak key can be recovered.
	Needs: func(*berthv1.VPN) []Need { return []Need{{"secret-read", "key"}} },
	Columns: []Column[*berthv1.VPN]{
		{"router", (*berthv1.VPN).GetRouter},
		{"remote", (*berthv1.VPN).GetRemoteAddress},
		{"remote subnets", func(v *berthv1.VPN) string { return abridge(v.GetRemoteSubnets()) }},
	},
	Details: []Detail{{"address", "address"}, {"tunnel", "tunnel"}, {"node", "node"}, {"dns", "dns_servers"}},
}

var (
	ikeIdentity = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9.@:_-]{0,252}$`)
	keyVariable = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9._/-]{0,255}$`)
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
		checkNames("router", 1, v.GetRouter()), checkNames("external_network", 1, v.GetExternalNetwork()), checkNames("networks", 64, v.GetNetworks()...),
		checkList("remote_address", []string{v.GetRemoteAddress()}, 1, "use the remote gateway's IP address", checkUnicast),
		matchAll("key", keyVariable, "vpn/office", v.GetKey()),
		matchAll("local_id", ikeIdentity, "cloud.example.com", cmp.Or(v.GetLocalId(), "unset")),
		matchAll("remote_id", ikeIdentity, "office.example.com", cmp.Or(v.GetRemoteId(), "unset")),
		checkList("ike_proposals", v.GetIkeProposals(), 8, `use a value such as "aes256-sha256-modp2048"`, func(text string) error { return checkProposal(text, true) }),
		checkList("esp_proposals", v.GetEspProposals(), 8, `use a value such as "aes256gcm16-ecp384"`, func(text string) error { return checkProposal(text, false) }),
		checkList("remote_subnets", v.GetRemoteSubnets(), 32, `list the remote site's own subnets, such as "192.168.0.0/16"`, func(text string) error {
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
		return invalid("remote_subnets", "%s contains the remote gateway %s", seen[i], remote).WithRemedy("list only the subnets behind the gateway")
	}
	switch address, err := tenantnet.ParseAddress(v.GetAddress()); {
	case v.GetAddress() == "":
	case err != nil:
		return invalid("address", "%w", err)
	case address == remote:
		return invalid("remote_address", "%s is the tunnel's own address", remote).WithRemedy("use the remote gateway's IP address")
	case address.Is4() != remote.Is4():
		return invalid("address", "%s and %s are of different address families", address, remote)
	}
	return nil
}

func admitVPN(a Admission, v *berthv1.VPN) error {
	if router := a.Resource(Router.Ref(a.Ref.GetNamespace(), v.GetRouter())); router != nil {
		for _, name := range v.GetNetworks() {
			if !slices.Contains(Router.Spec(router).GetNetworks(), name) {
				return conflict("networks", "network %q is not on router %q", name, v.GetRouter()).WithRemedy("add it to the router first")
			}
		}
	}
	segments := append(a.routedSegments(v.GetRouter()), a.segment("external_network", "", v.GetExternalNetwork(), nil))
	return cmp.Or(
		admitFloatingIP(a, &berthv1.FloatingIP{ExternalNetwork: v.GetExternalNetwork(), Address: v.GetAddress()}),
		checkDisjoint("remote_subnets", prefixes(v.GetRemoteSubnets()), segments))
}
