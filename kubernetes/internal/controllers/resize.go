package controllers

import (
	"context"
	"errors"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/berthd/berth/kubernetes/internal/csidriver"
)

// resize grows the volume of a claim that requests more than it has. The kubelet then grows the filesystem, and records the new capacity.
func (v *volumes) resize(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	want, s := claim.Spec.Resources.Requests.Storage(), &claim.Status
	if s.Phase != corev1.ClaimBound || want.Cmp(*s.Capacity.Storage()) <= 0 || want.Cmp(*s.AllocatedResources.Storage()) <= 0 {
		return nil
	}
	pv, err := v.kube.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil || pv.Spec.CSI == nil || pv.Spec.CSI.Driver != csidriver.Name {
		return err
	}
	var resp *csi.ControllerExpandVolumeResponse
	if err = v.checkOwner(pv); err == nil {
		resp, err = v.driver.ControllerExpandVolume(ctx, &csi.ControllerExpandVolumeRequest{VolumeId: pv.Spec.CSI.VolumeHandle, CapacityRange: &csi.CapacityRange{RequiredBytes: want.Value()}})
	}
	condition := corev1.PersistentVolumeClaimCondition{Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}
	if err != nil {
		condition.Type, condition.Message = corev1.PersistentVolumeClaimControllerResizeError, err.Error()
	} else {
		pv.Spec.Capacity = storage(resp.GetCapacityBytes())
		if _, err := v.kube.CoreV1().PersistentVolumes().Update(ctx, pv, metav1.UpdateOptions{}); err != nil {
			return err
		}
		condition.Type, s.AllocatedResources = corev1.PersistentVolumeClaimFileSystemResizePending, pv.Spec.Capacity
		s.AllocatedResourceStatuses = map[corev1.ResourceName]corev1.ClaimResourceStatus{corev1.ResourceStorage: corev1.PersistentVolumeClaimNodeResizePending}
	}
	s.Conditions = []corev1.PersistentVolumeClaimCondition{condition}
	_, updateErr := v.kube.CoreV1().PersistentVolumeClaims(claim.Namespace).UpdateStatus(ctx, claim, metav1.UpdateOptions{})
	return errors.Join(err, updateErr)
}
