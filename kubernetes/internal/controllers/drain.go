package controllers

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// drainAnnotation tells the controller's cordon from a user's.
const drainAnnotation = "berth.local/draining"

func (p *pools) patchNode(ctx context.Context, name, format string, args ...any) error {
	_, err := p.kube.CoreV1().Nodes().Patch(ctx, name, types.MergePatchType, fmt.Appendf(nil, format, args...), metav1.PatchOptions{})
	return err
}

func (p *pools) uncordon(ctx context.Context, name string) error {
	return p.patchNode(ctx, name, `{"metadata":{"annotations":{%q:null},"labels":{%q:null}},"spec":{"unschedulable":null}}`, drainAnnotation, corev1.LabelNodeExcludeBalancers)
}

// drain takes the next step in removing a worker, and describes it.
func (p *pools) drain(ctx context.Context, n *corev1.Node) (string, error) {
	text := "draining " + n.Name
	if !n.Spec.Unschedulable || !metav1.HasAnnotation(n.ObjectMeta, drainAnnotation) {
		return text, p.patchNode(ctx, n.Name, `{"metadata":{"annotations":{%q:"true"}},"spec":{"unschedulable":true}}`, drainAnnotation)
	}
	obstacle, err := p.evict(ctx, n)
	switch {
	case err != nil:
		return text, err
	case obstacle != "":
		return text + ": " + obstacle, nil
	case isReady(n) && len(n.Status.VolumesAttached) > 0:
		return text + ": its volumes are being detached", nil
	case !metav1.HasLabel(n.ObjectMeta, corev1.LabelNodeExcludeBalancers):
		return text, p.patchNode(ctx, n.Name, `{"metadata":{"labels":{%q:"true"}}}`, corev1.LabelNodeExcludeBalancers)
	}
	// The guest's shutdown outlasts the update of the load balancers, which also check each node's health.
	return "deleting the VM " + n.Name, p.deleteWorker(ctx, n.Name)
}

// evict evicts a node's pods within their disruption budgets, and describes one that remains.
func (p *pools) evict(ctx context.Context, n *corev1.Node) (obstacle string, err error) {
	pods, err := p.kube.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + n.Name + ",status.phase!=Succeeded,status.phase!=Failed"})
	if err != nil {
		return "", err
	}
	var refused string
	for _, pod := range pods.Items {
		owner := metav1.GetControllerOf(&pod)
		if owner != nil && (owner.Kind == "DaemonSet" || owner.Kind == "Node") || pod.DeletionTimestamp != nil && !isReady(n) { // a silent kubelet confirms nothing
			continue
		}
		if obstacle = fmt.Sprintf("pod %s/%s is terminating", pod.Namespace, pod.Name); pod.DeletionTimestamp != nil {
			continue
		}
		eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name}, DeleteOptions: metav1.NewPreconditionDeleteOptions(string(pod.UID))}
		// Without retries, because the response to a refused eviction asks the client to wait.
		err := p.kube.CoreV1().RESTClient().Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("eviction").Body(eviction).MaxRetries(0).Do(ctx).Error()
		if apierrors.IsTooManyRequests(err) {
			refused = fmt.Sprintf("a disruption budget protects pod %s/%s", pod.Namespace, pod.Name)
		} else if ignoreNotFound(err) != nil {
			return "", fmt.Errorf("evicting pod %s/%s: %w", pod.Namespace, pod.Name, err)
		}
	}
	if refused != "" {
		return refused, nil
	}
	return obstacle, nil
}
