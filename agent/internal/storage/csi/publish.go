package csi

import (
	"context"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
)

// The controllers of cloud disks and of many arrays attach a volume to one node, until it is unpublished.
// A node that has died or rebooted does not unpublish its volumes, so their next user does.

// NodeID implements storage.Publisher.
func (b *Backend) NodeID(ctx context.Context) (id string, err error) {
	err = b.withPlugin(ctx, func(p *plugin) (err error) {
		id, err = p.nodeID(ctx)
		return err
	})
	return id, err
}

// nodeID returns the plugin's ID of this node, or "" if its controller does not publish volumes.
func (p *plugin) nodeID(ctx context.Context) (string, error) {
	if !p.controllerCan(spec.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME) {
		return "", nil
	}
	info, err := p.NodeGetInfo(ctx, &spec.NodeGetInfoRequest{})
	return info.GetNodeId(), err
}

// controllerPublish attaches the volume to this node, and returns the context for the node's calls.
func (v *nodeVolume) controllerPublish(ctx context.Context) (published map[string]string, err error) {
	node, err := v.nodeID(ctx)
	if node == "" {
		return nil, err
	}
	if v.isPublished() { // another attachment on this node uses it
		v.sole = nil
	}
	err = v.reclaiming(ctx, func() error {
		r, err := v.ControllerPublishVolume(ctx, &spec.ControllerPublishVolumeRequest{
			VolumeId: v.id, NodeId: node, VolumeCapability: v.capability, Secrets: v.secrets, VolumeContext: v.context,
		})
		published = r.GetPublishContext()
		return err
	})
	return published, err
}

// controllerUnpublish detaches the volume from a node. "" means all nodes, which many plugins refuse.
func (v *nodeVolume) controllerUnpublish(ctx context.Context, node string) error {
	_, err := v.ControllerUnpublishVolume(ctx, &spec.ControllerUnpublishVolumeRequest{VolumeId: v.id, NodeId: node, Secrets: v.secrets})
	return ignoreNotFound(err)
}

func (v *nodeVolume) delete(ctx context.Context) error {
	return ignoreNotFound(v.reclaiming(ctx, func() error {
		_, err := v.DeleteVolume(ctx, &spec.DeleteVolumeRequest{VolumeId: v.id, Secrets: v.secrets})
		return err
	}))
}

// reclaiming makes a call that fails while the volume is published on another node. If the call is refused and no
// other node may use the volume, reclaiming unpublishes the volume and repeats the call.
func (v *nodeVolume) reclaiming(ctx context.Context, call func() error) error {
	err := call()
	if v.sole == nil || !v.controllerCan(spec.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME) {
		return err
	}
	if refused(err) && v.lastNode != "" && v.sole(ctx) { // not all plugins use the specified code
		if err := v.controllerUnpublish(ctx, v.lastNode); err != nil && !refused(err) {
			return err
		}
		err = call()
	}
	if codeOf(err) == codes.FailedPrecondition && v.sole(ctx) && v.controllerUnpublish(ctx, "") == nil { // the node has no record
		err = call()
	}
	return err
}
