package controllers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	quantity "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	provisioning "sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/berthd/berth/kubernetes/internal/csidriver"
	"github.com/berthd/berth/kubernetes/internal/nodepool"
)

const (
	defaultClass    = "storageclass.kubernetes.io/is-default-class"
	fsTypeParameter = "csi.storage.k8s.io/fstype"
	// clusterAnnotation on a PersistentVolume has the ID of the cluster that has created its volume.
	clusterAnnotation = "berth.local/cluster"
)

// volumes calls the CSI driver for claims and attachments.
type volumes struct {
	Config
	kube   kubernetes.Interface
	driver *csidriver.Controller
}

// installDriver creates the driver's objects, and keeps those that exist.
func installDriver(ctx context.Context, kube kubernetes.Interface, pool string) error {
	driver := &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: csidriver.Name}}
	if _, err := kube.StorageV1().CSIDrivers().Create(ctx, driver, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		return err
	}
	classes, err := kube.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	class := &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: "berth"}, Provisioner: csidriver.Name, Parameters: map[string]string{"pool": pool}, AllowVolumeExpansion: new(true),
	}
	if !slices.ContainsFunc(classes.Items, func(c storagev1.StorageClass) bool { return c.Annotations[defaultClass] == "true" }) {
		class.Annotations = map[string]string{defaultClass: "true"}
	}
	if _, err := kube.StorageV1().StorageClasses().Create(ctx, class, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
		return err
	}
	return nil
}

func capabilityOf(spec *corev1.PersistentVolumeSpec) *csi.VolumeCapability {
	c := &csi.VolumeCapability{
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: spec.CSI.FSType}},
	}
	if slices.Contains(spec.AccessModes, corev1.ReadWriteMany) || slices.Contains(spec.AccessModes, corev1.ReadOnlyMany) {
		c.AccessMode.Mode = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	}
	if spec.VolumeMode != nil && *spec.VolumeMode == corev1.PersistentVolumeBlock {
		c.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	}
	return c
}

func (*volumes) SupportsBlock(context.Context) bool { return true }

func (v *volumes) Provision(ctx context.Context, o provisioning.ProvisionOptions) (*corev1.PersistentVolume, provisioning.ProvisioningState, error) {
	claim, class := o.PVC.Spec, o.StorageClass
	if claim.DataSourceRef != nil || claim.DataSource != nil || claim.Selector != nil || claim.VolumeAttributesClassName != nil {
		return nil, provisioning.ProvisioningFinished, errors.New("data sources, selectors and attribute classes are not supported")
	}
	pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: o.PVName}, Spec: corev1.PersistentVolumeSpec{
		AccessModes: claim.AccessModes, VolumeMode: claim.VolumeMode, MountOptions: class.MountOptions, PersistentVolumeReclaimPolicy: *class.ReclaimPolicy,
		// The kubelet applies a pod's fsGroup only to a volume that names its filesystem.
		PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: csidriver.Name, FSType: cmp.Or(class.Parameters[fsTypeParameter], "ext4")}},
		NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: nodepool.Label, Operator: corev1.NodeSelectorOpExists}},
		}}}},
	}}
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, clusterAnnotation, v.Cluster.ID)
	parameters := maps.Clone(class.Parameters)
	delete(parameters, fsTypeParameter)
	resp, err := v.driver.CreateVolume(ctx, &csi.CreateVolumeRequest{
		Name: v.Cluster.Prefix() + o.PVName, Parameters: parameters, VolumeCapabilities: []*csi.VolumeCapability{capabilityOf(&pv.Spec)},
		CapacityRange: &csi.CapacityRange{RequiredBytes: claim.Resources.Requests.Storage().Value()},
	})
	switch status.Code(err) {
	case codes.OK:
	case codes.Aborted, codes.Canceled, codes.DeadlineExceeded, codes.Unavailable: // the volume may exist
		return nil, provisioning.ProvisioningInBackground, err
	default:
		return nil, provisioning.ProvisioningFinished, err
	}
	pv.Spec.CSI.VolumeHandle, pv.Spec.Capacity = resp.GetVolume().GetVolumeId(), storage(resp.GetVolume().GetCapacityBytes())
	return pv, provisioning.ProvisioningFinished, nil
}

func storage(bytes int64) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceStorage: *quantity.NewQuantity(bytes, quantity.BinarySI)}
}

// checkOwner refuses a volume of another cluster. A restored copy has the claims of its original, which may still run.
func (v *volumes) checkOwner(pv *corev1.PersistentVolume) error {
	if owner := pv.Annotations[clusterAnnotation]; owner != "" && owner != v.Cluster.ID {
		return fmt.Errorf("the volume belongs to another cluster; to use it here, run: kubectl annotate pv %s %s-", pv.Name, clusterAnnotation)
	}
	return nil
}

func (v *volumes) Delete(ctx context.Context, pv *corev1.PersistentVolume) error {
	if pv.Spec.CSI == nil {
		return errors.New("the volume has no CSI source")
	}
	if pv.Annotations[clusterAnnotation] != v.Cluster.ID {
		v.Log.Info("keeping a volume that this cluster has not created", "volume", pv.Spec.CSI.VolumeHandle)
		return nil
	}
	_, err := v.driver.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: pv.Spec.CSI.VolumeHandle})
	return err
}
