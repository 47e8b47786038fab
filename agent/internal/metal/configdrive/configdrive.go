// Package configdrive builds the cloud-init ConfigDrive of a bare-metal machine from a task's
// config. Berth's own additions are vendor data, so the job's user data stays unchanged.
package configdrive

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/drivers/cloudinit"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Input describes one installation.
type Input struct {
	// InstanceID is unique per installation.
	InstanceID string
	// Hostname applies unless Config sets one.
	Hostname string
	// Config has its defaults applied and the MAC address of every interface resolved.
	Config *berthv1.MetalConfig
	// BootMAC is configured with Attachment, or by DHCP if there is neither that nor another interface.
	BootMAC    string
	Attachment *berthv1.AttachmentGrant
	// PhoneHomeURL, if set, gets a POST when cloud-init has run all scripts.
	PhoneHomeURL string
	// JoinToken and Servers are used if Config has a join block. The token is empty in a cluster
	// that is not secured.
	JoinToken string
	Servers   []string
}

// Build returns an ISO 9660 image for order.Deploy.
func Build(in Input) ([]byte, error) {
	c := in.Config.GetCloudInit()
	seed := cloudinit.Input{
		Datasource: cloudinit.ConfigDrive, InstanceID: in.InstanceID, Hostname: cmp.Or(c.GetHostname(), in.Hostname),
		UserData: c.GetUserData(), SSHKeys: c.GetSshKeys(),
	}
	for _, u := range c.GetUsers() {
		seed.Users = append(seed.Users, cloudinit.User{
			Name: u.GetName(), SSHKeys: u.GetSshKeys(), Groups: u.GetGroups(), Sudo: u.GetSudo(), PasswordHash: u.GetPasswordHash(), Shell: u.GetShell(),
		})
	}
	var err error
	if seed.NetworkConfig, err = networkConfig(in.Config.GetNetwork(), in.BootMAC, in.Attachment); err != nil {
		return nil, err
	}
	if seed.VendorData, err = in.vendorData(seed.Hostname); err != nil {
		return nil, err
	}
	image, err := cloudinit.Build(seed)
	if len(image) > order.MaxConfigDrive {
		return nil, problem.New(problem.Invalid, "cloud_init", "the config drive has %d bytes, more than %d", len(image), order.MaxConfigDrive)
	}
	return image, err
}

// attachmentLink is longer than the name of any link in a job.
const attachmentLink = "berth-attachment"

type object = map[string]any

// networkConfig returns a network-config of version 2, as JSON.
func networkConfig(n *berthv1.MetalNetwork, bootMAC string, attachment *berthv1.AttachmentGrant) (string, error) {
	interfaces := n.GetInterfaces()
	if len(interfaces) == 0 && attachment == nil {
		if bootMAC == "" {
			return "", nil
		}
		interfaces = []*berthv1.MetalInterface{{Name: "boot", Mac: bootMAC, Ip: &berthv1.MetalAddressing{Dhcp: true}}}
	}
	nameservers := slices.Concat(n.GetNameservers(), attachment.GetDnsServers())
	link := func(fields object, mtu uint32, ip *berthv1.MetalAddressing) object {
		fields["mtu"], fields["dhcp4"], fields["addresses"] = mtu, ip.GetDhcp(), ip.GetAddresses()
		setGateways(fields, ip.GetGateway())
		// A config drive has one global list of name servers, so set it on the first link only.
		fields["nameservers"], nameservers = object{"addresses": nameservers}, nil
		return fields
	}
	ethernets, bonds, vlans := object{}, object{}, object{}
	if attachment != nil {
		fields := link(object{"match": object{"macaddress": bootMAC}}, attachment.GetMtu(), &berthv1.MetalAddressing{Addresses: attachment.GetAddresses()})
		setGateways(fields, attachment.GetRouters()...)
		ethernets[attachmentLink] = fields
	}
	for _, i := range interfaces {
		ethernets[i.GetName()] = link(object{"match": object{"macaddress": i.GetMac()}}, i.GetMtu(), i.GetIp())
	}
	for _, b := range n.GetBonds() {
		parameters := object{"mode": cmp.Or(b.GetMode(), "802.3ad"), "mii-monitor-interval": 100}
		bonds[b.GetName()] = link(object{"interfaces": b.GetInterfaces(), "parameters": parameters}, b.GetMtu(), b.GetIp())
	}
	for _, v := range n.GetVlans() {
		vlans[v.GetName()] = link(object{"link": v.GetLink(), "id": v.GetId()}, v.GetMtu(), v.GetIp())
	}
	text, err := json.Marshal(object{"version": 2, "ethernets": ethernets, "bonds": bonds, "vlans": vlans})
	return string(text), err
}

func setGateways(link object, addresses ...string) {
	for _, text := range addresses {
		if gateway, _ := netip.ParseAddr(text); gateway.Is6() {
			link["gateway6"] = text
		} else {
			link["gateway4"] = text
		}
	}
}

// vendorData returns a cloud-config archive with the join script and the phone-home settings.
func (in Input) vendorData(hostname string) (string, error) {
	var parts []object
	if join := in.Config.GetJoin(); join != nil {
		script, err := joinScript(join, hostname, in.JoinToken, in.Servers)
		if err != nil {
			return "", err
		}
		parts = append(parts, object{"type": "text/x-shellscript", "filename": "berth-join", "content": script})
	}
	if in.PhoneHomeURL != "" {
		config := fmt.Sprintf("#cloud-config\nphone_home: {url: %q, post: [instance_id, hostname], tries: 100}\n", in.PhoneHomeURL)
		parts = append(parts, object{"type": "text/cloud-config", "content": config})
	}
	if parts == nil {
		return "", nil
	}
	text, err := json.Marshal(parts)
	return "#cloud-config-archive\n" + string(text), err
}
