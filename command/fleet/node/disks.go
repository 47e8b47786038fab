package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/client"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// volumesOn returns the volumes that are stored on a node, except those of instances, which the recycle service lists.
func volumesOn(ctx context.Context, c *client.Client, n *berthv1.Node) []*berthv1.Volume {
	list, _ := c.Volumes.ListVolumes(ctx, &berthv1.ListVolumesRequest{Namespace: "*", Filter: fmt.Sprintf("node_id == %q", n.GetId())}) // the caller may lack access
	return slices.DeleteFunc(list.GetVolumes(), func(v *berthv1.Volume) bool {
		return v.GetNodeId() != n.GetId() || v.GetType() == berthv1.VolumeHost || v.GetState().GetInstance() != nil
	})
}

// warnNodeVolumes names the volumes that removing a node abandons.
func (a *app) warnNodeVolumes(ctx context.Context, c *client.Client, n *berthv1.Node) {
	for _, v := range volumesOn(ctx, c, n) {
		a.Warn([]string{fmt.Sprintf("volume %s/%s is on the node; its jobs wait until the node returns or the volume is replaced", v.GetNamespace(), v.GetName())})
	}
}

// warnNodeDisks names the disks that removing a node abandons.
func (a *app) warnNodeDisks(ctx context.Context, c *client.Client, n *berthv1.Node) {
	r, err := c.Recycle.ListRetainedDisks(ctx, &berthv1.ListRetainedDisksRequest{Namespace: "*", NodeId: n.GetId()})
	if err != nil {
		a.Warn([]string{"instances whose disks are on the node start elsewhere with empty disks; they cannot be listed: " + err.Error()})
		return
	}
	var instances []string
	names, current := map[string][]string{}, map[string]bool{}
	for _, d := range r.GetInstanceDisks() {
		instance := d.GetNamespace() + "/" + d.Instance()
		if names[instance] == nil {
			instances = append(instances, instance)
		}
		name := cmp.Or(d.GetDisk(), "sticky disk")
		names[instance], current[d.GetAllocId()] = append(names[instance], name), true
	}
	slices.Sort(instances)
	for _, instance := range instances {
		a.Warn([]string{fmt.Sprintf("this abandons the disks of %s (%s); the instance starts elsewhere with empty disks", instance, strings.Join(names[instance], ", "))})
	}
	for _, d := range r.GetDisks() {
		if (!current[d.GetAllocId()] || d.GetDisk() != "") && d.GetCopiedTo() == "" {
			a.Warn([]string{fmt.Sprintf("the recycled disks %s of %s cannot be restored unless the node returns", d.GetId(), d.Instance())})
		}
	}
}
