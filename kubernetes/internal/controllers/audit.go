package controllers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/kubernetes/internal/balancer"
	"github.com/berthd/berth/kubernetes/internal/project"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	auditInterval = time.Minute
	// withdrawal removes a service's address. The service controller reacts only to the annotation.
	withdrawal = `{"metadata":{"annotations":{"berth.local/address-lost":%q}},"status":{"loadBalancer":{"ingress":null}}}`
)

// audit follows the changes in Berth, of which Kubernetes has no events. It fails when the token is no longer
// valid, so that the job's health shows that.
func (c *cloud) audit(ctx context.Context, kube kubernetes.Interface, log *slog.Logger) error {
	for ctx.Err() == nil {
		if err := c.withdrawLostAddresses(ctx, kube); problem.Is(err, problem.Unauthenticated) {
			return fmt.Errorf("the token in the credentials is no longer valid: %w", err)
		} else if err != nil {
			log.Warn("cannot check the load balancers", "error", err)
		}
		_ = delay.Sleep(ctx, auditInterval) // the loop checks ctx
	}
	return nil
}

// withdrawLostAddresses makes the services whose load balancer was deleted get another.
func (c *cloud) withdrawLostAddresses(ctx context.Context, kube kubernetes.Interface) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	// List the services first, so that a new load balancer is not taken for missing.
	services, err := kube.CoreV1().Services("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	all, err := project.List(ctx, c.api, traffickind.LoadBalancer.Name, c.prefix)
	if err != nil {
		return err
	}
	byName := map[string]*berthv1.Resource{}
	for _, r := range all {
		byName[r.GetName()] = r
	}
	for _, s := range services.Items {
		if balancer.LostAddress(&s, byName[balancer.Name(c.prefix, &s)]) {
			patch := fmt.Appendf(nil, withdrawal, time.Now().UTC().Format(time.RFC3339Nano))
			_, patchErr := kube.CoreV1().Services(s.Namespace).Patch(ctx, s.Name, types.MergePatchType, patch, metav1.PatchOptions{}, "status")
			err = errors.Join(err, ignoreNotFound(patchErr))
		}
	}
	return err
}
