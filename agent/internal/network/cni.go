package network

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/invoke"
	types100 "github.com/containernetworking/cni/pkg/types/100"

	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/problem"
)

const (
	capPorts     = "portMappings"
	capBandwidth = "bandwidth"
	// bridgeInterface is the interface that the plugins create in an allocation's namespace.
	bridgeInterface = "eth0"
	// cniTimeout limits the run time of a plugin chain. Cancellation does not interrupt a chain,
	// because a killed plugin may leave state that DEL cannot find.
	cniTimeout = time.Minute
)

// object is a JSON object.
type object = map[string]any

// loadNetworks returns the valid CNI networks in dir by name, and the errors of the other files.
func loadNetworks(dir string) (map[string]*libcni.NetworkConfigList, error) {
	files, errs := libcni.ConfFiles(dir, []string{".conflist", ".conf", ".json"})
	lists := map[string]*libcni.NetworkConfigList{}
	for _, file := range files {
		if list, err := loadNetwork(file); err != nil {
			errs = errors.Join(errs, fmt.Errorf("%s: %w", file, err))
		} else if lists[list.Name] == nil {
			lists[list.Name] = list
		}
	}
	return lists, errs
}

func loadNetwork(file string) (*libcni.NetworkConfigList, error) {
	var conf object
	if err := jsonfile.Read(file, &conf); err != nil {
		return nil, err
	}
	if conf["plugins"] == nil { // the older format, with a single plugin
		conf = object{"cniVersion": conf["cniVersion"], "name": conf["name"], "plugins": []object{conf}}
	}
	return parseNetwork(conf)
}

func parseNetwork(conf object) (*libcni.NetworkConfigList, error) {
	b, err := json.Marshal(conf)
	if err != nil {
		return nil, err
	}
	return libcni.NetworkConfFromBytes(b)
}

func findNetwork(dir, name string) (*libcni.NetworkConfigList, error) {
	lists, err := loadNetworks(dir)
	if list := lists[name]; list != nil {
		return list, nil
	}
	p := problem.New(problem.Unsupported, "", "CNI network %q is not configured in %s", name, dir)
	if err != nil {
		return nil, p.WithRemedy("fix %v", err)
	}
	return nil, p.WithRemedy("add a .conflist file with that name field")
}

func supports(list *libcni.NetworkConfigList, capability string) bool {
	return slices.ContainsFunc(list.Plugins, func(p *libcni.PluginConfig) bool { return p.Network.Capabilities[capability] })
}

func pluginsOf(list *libcni.NetworkConfigList) (names []string) {
	for _, p := range list.Plugins {
		names = append(names, p.Network.Type)
		if ipam := p.Network.IPAM.Type; ipam != "" {
			names = append(names, ipam)
		}
	}
	return names
}

func (h *Hook) findPlugins(names ...string) error {
	for _, name := range names {
		if _, err := invoke.FindInPath(name, h.cfg.CNIPath); err != nil {
			return problem.New(problem.Unsupported, "", "CNI plugin %s is not installed", name).
				WithRemedy("%s, or set agent.network.cni_path", distro.Remedy(distro.CNIPlugins))
		}
	}
	return nil
}

func (a *attachment) runtimeConf() *libcni.RuntimeConf {
	rt := &libcni.RuntimeConf{ContainerID: a.id, IfName: bridgeInterface, CapabilityArgs: a.Capabilities}
	if a.isVM() {
		rt.NetNS = string(netns.Of(a.id)) // must be set, but the plugins of a VM do not enter it
	} else if a.namespace().Exists() {
		rt.NetNS = a.Network.Namespace
	}
	return rt
}

// cniAdd runs the plugins, and records the addresses that they assign.
func (a *attachment) cniAdd(ctx context.Context) error {
	if a.CNI == nil {
		return nil
	}
	list, err := libcni.NetworkConfFromBytes(a.CNI)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cniTimeout)
	defer cancel()
	raw, err := a.cni.AddNetworkList(ctx, list, a.runtimeConf())
	// host-local has no error code for an exhausted range.
	if err != nil && a.Bridge != nil && strings.Contains(err.Error(), "no IP addresses available") {
		return a.Bridge.errFull()
	} else if err != nil {
		return fmt.Errorf("CNI network %q: %w", list.Name, err)
	}
	result, err := types100.NewResultFromResult(raw)
	if err != nil {
		return fmt.Errorf("CNI network %q: %w", list.Name, err)
	}
	a.DNS = result.DNS
	for _, ip := range result.IPs {
		if p, err := netip.ParsePrefix(ip.Address.String()); err == nil && !p.Addr().IsLoopback() {
			a.Network.Addresses = append(a.Network.Addresses, p)
		}
	}
	slices.SortStableFunc(a.Network.Addresses, func(x, y netip.Prefix) int { return x.Addr().BitLen() - y.Addr().BitLen() })
	return nil
}

func (a *attachment) cniDel(ctx context.Context) error {
	if a.CNI == nil {
		return nil
	}
	list, err := libcni.NetworkConfFromBytes(a.CNI)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cniTimeout)
	defer cancel()
	if err := a.cni.DelNetworkList(ctx, list, a.runtimeConf()); err == nil || a.Complete {
		return err
	}
	// A plugin that rejected its configuration in ADD also rejects it in DEL. The others must
	// still release their resources.
	for _, plugin := range slices.Backward(list.Plugins) {
		single := *list
		single.Plugins = []*libcni.PluginConfig{plugin}
		_ = a.cni.DelNetworkList(ctx, &single, a.runtimeConf())
	}
	return nil
}
