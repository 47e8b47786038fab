package vsphere

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/property"
	"github.com/vmware/govmomi/view"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/berthd/berth/internal/vm/vmdef"
	"github.com/berthd/berth/problem"
)

const (
	maxVMs = 1000
	// reachTimeout limits the test of the connection to a host.
	reachTimeout = 10 * time.Second
)

// entity is a named object of the inventory.
type entity struct {
	name   string
	parent types.ManagedObjectReference
}

type inventory map[types.ManagedObjectReference]entity

func (c *connection) readInventory(ctx context.Context) (inventory, error) {
	kinds := []string{"Folder", "Datacenter", "VirtualApp", "VirtualMachine", "Network", "DistributedVirtualPortgroup"}
	container, err := view.NewManager(c.Client).CreateContainerView(ctx, c.ServiceContent.RootFolder, kinds, true)
	if err != nil {
		return nil, err
	}
	defer cleanUp(ctx, container.Destroy)
	var contents []types.ObjectContent
	if err := container.Retrieve(ctx, []string{"ManagedEntity"}, []string{"name", "parent"}, &contents); err != nil {
		return nil, err
	}
	all := inventory{}
	for _, content := range contents {
		var e entity
		for _, p := range content.PropSet {
			switch value := p.Val.(type) {
			case string:
				e.name = strings.NewReplacer("%2f", "/", "%5c", `\`, "%25", "%").Replace(value)
			case types.ManagedObjectReference:
				e.parent = value
			}
		}
		all[content.Obj] = e
	}
	return all, nil
}

// path returns an object's path. Unless full is set, it omits the datacenter's hidden folder "vm".
func (all inventory) path(ref types.ManagedObjectReference, full bool) string {
	var names []string
	for e, ok := all[ref]; ok && len(names) < 100; e, ok = all[e.parent] {
		if _, hasParent := all[e.parent]; (full || e.parent.Type != "Datacenter") && (hasParent || e.parent.Type != "") {
			names = append(names, e.name)
		}
	}
	slices.Reverse(names)
	return strings.Join(names, "/")
}

// find returns the VMs at or below a path, or else the one with that name.
func (all inventory) find(path string) (found []types.ManagedObjectReference, _ error) {
	var named []types.ManagedObjectReference
	for ref, e := range all {
		switch {
		case ref.Type != "VirtualMachine":
		case strings.HasPrefix(all.path(ref, false)+"/", path+"/") || strings.HasPrefix(all.path(ref, true)+"/", path+"/"):
			found = append(found, ref)
		case e.name == path:
			named = append(named, ref)
		}
	}
	switch {
	case len(found) > maxVMs:
		return nil, invalid("%.200q has more than %d VMs", path, maxVMs)
	case len(found) == 0 && len(named) > 1:
		return nil, invalid("%d VMs are named %.200q", len(named), path).WithRemedy("use a whole path, such as %s", all.path(named[0], false))
	case len(found)+len(named) == 0:
		return nil, problem.New(problem.NotFound, "", "the inventory has no VM at %.200q", path).WithRemedy("use DATACENTER/FOLDER/VM, and check the user's permissions")
	case len(found) == 0:
		return named, nil
	}
	slices.SortFunc(found, func(a, b types.ManagedObjectReference) int {
		return strings.Compare(all.path(a, false), all.path(b, false))
	})
	return found, nil
}

func (c *connection) readVM(ctx context.Context, ref types.ManagedObjectReference) (vm mo.VirtualMachine, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return vm, property.DefaultCollector(c.Client).RetrieveOne(ctx, ref, []string{"config", "runtime", "guest", "snapshot"}, &vm)
}

func (c *connection) list(ctx context.Context, path string) (list []vmdef.VSphereVM, _ error) {
	all, err := c.readInventory(ctx)
	if err != nil {
		return nil, fmt.Errorf("reading the inventory: %w", err)
	}
	refs, err := all.find(path)
	if err != nil {
		return nil, err
	}
	unreachable := map[types.ManagedObjectReference]string{}
	for _, ref := range refs {
		source, err := c.readVM(ctx, ref)
		if err != nil {
			return nil, fmt.Errorf("reading VM %s: %w", all[ref].name, err)
		}
		vm, running := define(all[ref].name, &source, all), source.Runtime.PowerState == types.VirtualMachinePowerStatePoweredOn
		if host := source.Runtime.Host; host != nil && c.IsVC() {
			if _, known := unreachable[*host]; !known {
				unreachable[*host] = c.tryHost(ctx, *host)
			}
			if reason := unreachable[*host]; reason != "" {
				vm.Refusef("the disks come directly from the VM's ESXi host, which this computer cannot reach: %s", reason)
			}
		}
		c.checkPrivileges(ctx, ref, vm)
		list = append(list, vmdef.VSphereVM{ID: ref.Value, Location: "vsphere://" + c.host + "/" + all.path(ref, false), Running: running, VM: vm})
	}
	return list, nil
}

// tryHost returns why no connection to an ESXi host can be opened, or "". It sends no credentials.
func (c *connection) tryHost(ctx context.Context, ref types.ManagedObjectReference) string {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	var host mo.HostSystem
	if property.DefaultCollector(c.Client).RetrieveOne(ctx, ref, []string{"name", "summary.config.port"}, &host) != nil {
		return "" // the user may not read hosts
	}
	port := host.Summary.Config.Port
	if port == 0 {
		port = 443
	}
	address := net.JoinHostPort(host.Name, strconv.Itoa(int(port)))
	if proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: address}}); proxy != nil {
		return ""
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return err.Error()
	}
	_ = conn.Close()
	return ""
}

func (c *connection) checkPrivileges(ctx context.Context, ref types.ManagedObjectReference, vm *vmdef.VM) {
	const privilege = "VApp.Export"
	user, err := c.sessions.UserSession(ctx)
	if err != nil || user == nil {
		return
	}
	granted, err := object.NewAuthorizationManager(c.Client).HasPrivilegeOnEntity(ctx, ref, user.Key, []string{privilege})
	if err == nil && slices.Contains(granted, false) { // ESXi may not support the query
		vm.Refusef("the user lacks the privilege %s on the VM", privilege)
	}
}
