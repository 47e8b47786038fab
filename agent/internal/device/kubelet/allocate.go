package kubelet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	api "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
	cdicache "tags.cncf.io/container-device-interface/pkg/cdi"
	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/internal/lib/delay"
)

// Prepare implements device.Provider.
func (p *Provider) Prepare(ctx context.Context, r *device.Request) (*cdi.ContainerEdits, error) {
	ids := map[string][]string{}
	for _, g := range r.Grants {
		resource, id, _ := strings.Cut(g.GetId(), "=")
		if g.VFIO {
			return nil, device.Unusable("device %s belongs to a device plugin, and cannot be given to a VM or bound to VFIO", g.GetId())
		}
		ids[resource] = append(ids[resource], id)
	}
	edits := &cdi.ContainerEdits{}
	for _, resource := range slices.Sorted(maps.Keys(ids)) {
		response, err := p.allocate(ctx, resource, ids[resource])
		if err == nil {
			err = p.translate(response, edits)
		}
		if err != nil {
			// A plugin's gRPC status must not decide whether the task is restarted.
			return nil, fmt.Errorf("device plugin %s: %.500s", resource, err.Error())
		}
	}
	return edits, nil
}

// awaitClient returns the client of a plugin, waiting for a plugin that is restarting.
func (p *Provider) awaitClient(ctx context.Context, resource string) (api.DevicePluginClient, error) {
	for {
		p.mu.Lock()
		pl := p.plugins[resource]
		ready := pl != nil && pl.problem == ""
		p.mu.Unlock()
		if ready {
			return pl.client, nil
		}
		if delay.Sleep(ctx, retryInterval) != nil {
			return nil, errors.New("not connected")
		}
	}
}

func (p *Provider) allocate(ctx context.Context, resource string, ids []string) (*api.ContainerAllocateResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	client, err := p.awaitClient(ctx, resource)
	if err != nil {
		return nil, err
	}
	options, err := client.GetDevicePluginOptions(ctx, &api.Empty{})
	if err != nil {
		return nil, fmt.Errorf("calling GetDevicePluginOptions: %w", err)
	}
	response, err := client.Allocate(ctx, &api.AllocateRequest{ContainerRequests: []*api.ContainerAllocateRequest{{DevicesIds: ids}}})
	if err != nil {
		return nil, fmt.Errorf("calling Allocate: %w", err)
	}
	if n := len(response.GetContainerResponses()); n != 1 {
		return nil, fmt.Errorf("got %d responses to one Allocate request", n)
	}
	if options.GetPreStartRequired() {
		if _, err := client.PreStartContainer(ctx, &api.PreStartContainerRequest{DevicesIds: ids}); err != nil {
			return nil, fmt.Errorf("calling PreStartContainer: %w", err)
		}
	}
	return response.GetContainerResponses()[0], nil
}

func (p *Provider) translate(r *api.ContainerAllocateResponse, edits *cdi.ContainerEdits) error {
	for name, value := range r.GetEnvs() {
		edits.Env = append(edits.Env, name+"="+value)
	}
	for _, d := range r.GetDevices() {
		edits.DeviceNodes = append(edits.DeviceNodes, &cdi.DeviceNode{Path: d.GetContainerPath(), HostPath: d.GetHostPath(), Permissions: d.GetPermissions()})
	}
	for _, m := range r.GetMounts() {
		mount := &cdi.Mount{HostPath: m.GetHostPath(), ContainerPath: m.GetContainerPath()}
		if m.GetReadOnly() {
			mount.Options = []string{"ro"}
		}
		edits.Mounts = append(edits.Mounts, mount)
	}
	_, names, err := cdicache.ParseAnnotations(r.GetAnnotations())
	for _, d := range r.GetCdiDevices() {
		names = append(names, d.GetName())
	}
	if err != nil || len(names) == 0 {
		return err
	}
	cache, err := device.ReadCDI(p.root)
	if err != nil {
		return err
	}
	slices.Sort(names)
	applied := map[*cdicache.Spec]bool{}
	for _, name := range slices.Compact(names) {
		d := cache.GetDevice(name)
		if d == nil {
			return fmt.Errorf("no valid specification in /etc/cdi or /var/run/cdi defines %q", name)
		}
		if !applied[d.GetSpec()] {
			applied[d.GetSpec()] = true
			device.AppendEdits(edits, &d.GetSpec().ContainerEdits)
		}
		device.AppendEdits(edits, &d.ContainerEdits)
	}
	return nil
}
