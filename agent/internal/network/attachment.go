package network

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/types"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/workload/userns"
)

const recordFile = "attachment.json"

// attachment is the network of one allocation. Its exported fields are stored in recordFile.
type attachment struct {
	id, dir string
	cni     *libcni.CNIConfig
	// mesh is set in a planned attachment of a meshed group.
	mesh map[firewall][]rule

	Network drivers.Network `json:"network"`
	// Users is set if the group has a user namespace. It is empty until that is created.
	Users *drivers.UserNamespace `json:"user_namespace,omitempty"`
	// Resolver is the name server in the allocation's resolv.conf.
	Resolver netip.Addr `json:"resolver"`
	// Bridge is set in bridge mode.
	Bridge *bridge `json:"bridge,omitempty"`
	// NAT is set if the namespace is a VM's router.
	NAT bool `json:"nat,omitempty"`
	// Separated is set if the bridge has separated the allocation from other namespaces since it was attached.
	// Agents up to feature level 4 did not.
	Separated bool `json:"separated,omitempty"`
	// Tenant is set in tenant mode.
	Tenant *tenantRecord `json:"tenant,omitempty"`
	// CNI and Capabilities are the inputs of ADD, which DEL needs again.
	CNI          json.RawMessage `json:"cni,omitempty"`
	Capabilities object          `json:"capabilities,omitempty"`
	// DNS has the settings from the CNI result.
	DNS types.DNS `json:"dns,omitzero"`
	// PluginRules are the firewall rules of a CNI network's plugins, or nil until they are recorded.
	PluginRules map[firewall][]rule `json:"plugin_rules"`
	BootID      string              `json:"boot_id"`
	// Complete reports whether attach has succeeded.
	Complete bool `json:"complete"`
}

func (h *Hook) newAttachment(a *hook.Alloc) *attachment {
	return &attachment{id: a.ID, dir: a.StateDir, cni: libcni.NewCNIConfigWithCacheDir(h.cfg.CNIPath, a.StateDir, nil)}
}

// load returns the allocation's stored attachment, or nil if there is none.
func (h *Hook) load(alloc *hook.Alloc) (*attachment, error) {
	a := h.newAttachment(alloc)
	err := jsonfile.Read(a.path(recordFile), a)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", a.path(recordFile), err)
	}
	return a, nil
}

func (a *attachment) save() error {
	b, err := json.Marshal(a)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(a.dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(a.path(recordFile), b, 0o600, atomicfile.SyncFile)
}

func (a *attachment) path(file string) string    { return filepath.Join(a.dir, file) }
func (a *attachment) namespace() netns.Namespace { return netns.Namespace(a.Network.Namespace) }
func (a *attachment) isVM() bool                 { return a.Network.Bridge != "" || a.Tenant != nil && a.Tenant.VM }
func (a *attachment) onHost() bool               { return a.namespace() == "" && !a.isVM() }

func (a *attachment) addresses() (all []netip.Addr) {
	for _, p := range a.Network.Addresses {
		all = append(all, p.Addr())
	}
	return all
}

// intact reports whether a, which may be nil, was completed and has not been lost in a reboot.
func (a *attachment) intact(bootID string) bool {
	return a != nil && a.Complete && a.BootID == bootID && (a.namespace() == "" || a.namespace().Exists())
}

// attach records the attachment, then changes the host.
func (a *attachment) attach(ctx context.Context) error {
	if a.onHost() && a.Users == nil {
		return nil
	}
	if err := a.save(); err != nil {
		return err
	}
	if a.onHost() {
		return a.createNamespace() // only the user namespace
	}
	if ns := a.namespace(); ns != "" {
		if err := a.createNamespace(); err != nil {
			return fmt.Errorf("creating the network namespace: %w", err)
		}
		if err := ns.Do(func() error { return errors.Join(initNamespace(), initMesh(a.mesh)) }); err != nil {
			return fmt.Errorf("configuring the network namespace: %w", err)
		}
	}
	if a.Bridge == nil {
		return a.cniAdd(ctx)
	}
	connect := a.connect
	if a.isVM() || a.Capabilities[capBandwidth] != nil {
		connect = func() error { return a.cniAdd(ctx) }
	}
	if err := a.Bridge.join(a.id, connect); err != nil || !a.NAT {
		return err
	}
	return a.namespace().Do(func() error { return initRouter(a.Network.Addresses[0].Addr()) })
}

func (a *attachment) createNamespace() error {
	if a.Users == nil {
		return a.namespace().Create()
	}
	users, err := userns.Create(a.id, a.Network.Namespace)
	if err == nil {
		a.Users = users
	}
	return err
}

// initNamespace brings loopback up and, like Docker, lets every user ping and bind low ports.
func initNamespace() error {
	_ = os.WriteFile("/proc/sys/net/ipv4/ip_unprivileged_port_start", []byte("0"), 0)
	_ = os.WriteFile("/proc/sys/net/ipv4/ping_group_range", []byte("0 2147483647"), 0)
	return netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}})
}

// detach undoes a complete or partial attach, and then deletes the record.
func (a *attachment) detach(ctx context.Context) (err error) {
	if a.Bridge != nil {
		err = a.Bridge.leave(a.id, func() error { return a.cniDel(ctx) })
	} else {
		err = a.cniDel(ctx)
	}
	if err == nil && a.namespace() != "" {
		err = a.namespace().Remove()
	}
	if err == nil && a.Users != nil {
		err = userns.Remove(a.id)
	}
	if err != nil {
		return err
	}
	return os.RemoveAll(a.dir)
}

// result describes the attachment to drivers.
func (a *attachment) result() hook.Result {
	r := hook.Result{Network: a.Network, UserNamespace: a.Users, Env: map[string]string{}}
	for _, p := range slices.Backward(a.Network.Addresses) {
		r.Env["BERTH_ALLOC_IP"] = p.Addr().String()
		if p.Addr().Is6() {
			r.Env["BERTH_ALLOC_IP6"] = p.Addr().String()
		}
	}
	if a.Tenant != nil {
		a.Tenant.addEnv(r.Env)
	}
	if !a.isVM() && !a.NAT {
		for _, file := range []string{"hostname", "hosts", "resolv.conf"} {
			r.Mounts = append(r.Mounts, drivers.Mount{Source: a.path(file), Destination: "/etc/" + file, ReadOnly: true})
		}
	}
	return r
}
