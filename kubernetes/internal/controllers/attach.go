package controllers

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/kubernetes/internal/csidriver"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	attachFinalizer = "berth.local/detach"
	// volumeAnnotation lets an attachment be undone after its PersistentVolume is gone.
	volumeAnnotation = "berth.local/volume"
)

// attach reconciles a VolumeAttachment, and records the result in its status.
func (v *volumes) attach(ctx context.Context, a *storagev1.VolumeAttachment) (err error) {
	switch deleted := a.DeletionTimestamp != nil; {
	case a.Spec.Attacher != csidriver.Name, deleted && !slices.Contains(a.Finalizers, attachFinalizer), !deleted && a.Status.Attached:
		return nil
	case deleted:
		if err = v.unpublish(ctx, a); err == nil {
			return nil
		}
		a.Status.DetachError = volumeError(err)
	default:
		err = v.publish(ctx, a)
		a.Status.Attached, a.Status.AttachError = err == nil, volumeError(err)
	}
	_, updateErr := v.kube.StorageV1().VolumeAttachments().UpdateStatus(ctx, a, metav1.UpdateOptions{})
	return errors.Join(err, updateErr)
}

func volumeError(err error) *storagev1.VolumeError {
	if err == nil {
		return nil
	}
	return &storagev1.VolumeError{Time: metav1.Now(), Message: fmt.Sprintf("%.250s", err)}
}

// isWorker reports whether a VM exists and belongs to the cluster.
func (v *volumes) isWorker(ctx context.Context, name string) (bool, error) {
	vm, err := v.API.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: vmkind.VM.Name, Name: name, Consistent: true})
	if problem.Is(err, problem.NotFound) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	_, own := v.Cluster.Owner(name, vmkind.VM.Spec(vm))
	return own, nil
}

func (v *volumes) publish(ctx context.Context, a *storagev1.VolumeAttachment) error {
	if a.Spec.Source.PersistentVolumeName == nil {
		return errors.New("inline volumes are not supported")
	}
	pv, err := v.kube.CoreV1().PersistentVolumes().Get(ctx, *a.Spec.Source.PersistentVolumeName, metav1.GetOptions{})
	if err == nil {
		err = v.checkOwner(pv)
	}
	if err != nil {
		return err
	}
	switch own, err := v.isWorker(ctx, a.Spec.NodeName); {
	case err != nil:
		return err
	case !own:
		return fmt.Errorf("VM %s is not in a node pool of this cluster", a.Spec.NodeName)
	case pv.Spec.CSI == nil:
		return errors.New("the volume has no CSI source")
	}
	if !slices.Contains(a.Finalizers, attachFinalizer) {
		a.Finalizers = append(a.Finalizers, attachFinalizer)
		metav1.SetMetaDataAnnotation(&a.ObjectMeta, volumeAnnotation, pv.Spec.CSI.VolumeHandle)
		updated, err := v.kube.StorageV1().VolumeAttachments().Update(ctx, a, metav1.UpdateOptions{})
		if err != nil {
			return err
		}
		*a = *updated
	}
	_, err = v.driver.ControllerPublishVolume(ctx, &csi.ControllerPublishVolumeRequest{VolumeId: pv.Spec.CSI.VolumeHandle, NodeId: a.Spec.NodeName, VolumeCapability: capabilityOf(&pv.Spec)})
	return err
}

func (v *volumes) unpublish(ctx context.Context, a *storagev1.VolumeAttachment) error {
	// The cache may still have an attachment whose successor, of the same name, is in use.
	current, err := v.kube.StorageV1().VolumeAttachments().Get(ctx, a.Name, metav1.GetOptions{})
	if err != nil || current.UID != a.UID {
		return ignoreNotFound(err)
	}
	own, err := v.isWorker(ctx, a.Spec.NodeName)
	if own { // a restored copy also has the attachments of the original's workers
		_, err = v.driver.ControllerUnpublishVolume(ctx, &csi.ControllerUnpublishVolumeRequest{VolumeId: a.Annotations[volumeAnnotation], NodeId: a.Spec.NodeName})
	}
	if err != nil {
		return err
	}
	current.Finalizers = slices.DeleteFunc(current.Finalizers, func(f string) bool { return f == attachFinalizer })
	_, err = v.kube.StorageV1().VolumeAttachments().Update(ctx, current, metav1.UpdateOptions{})
	return ignoreNotFound(err)
}
