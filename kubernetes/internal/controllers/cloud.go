package controllers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	cloudprovider "k8s.io/cloud-provider"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/kubernetes/internal/balancer"
	"github.com/berthd/berth/kubernetes/internal/project"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// cloud is a cloud provider that has only load balancers.
type cloud struct {
	api             *client.Client
	network, prefix string
	released        func() bool

	mu sync.Mutex
}

func (*cloud) Initialize(cloudprovider.ControllerClientBuilder, <-chan struct{}) {}

func (c *cloud) LoadBalancer() (cloudprovider.LoadBalancer, bool) { return c, true }
func (*cloud) Instances() (cloudprovider.Instances, bool)         { return nil, false }
func (*cloud) InstancesV2() (cloudprovider.InstancesV2, bool)     { return nil, false }
func (*cloud) Zones() (cloudprovider.Zones, bool)                 { return nil, false }
func (*cloud) Clusters() (cloudprovider.Clusters, bool)           { return nil, false }
func (*cloud) Routes() (cloudprovider.Routes, bool)               { return nil, false }
func (*cloud) ProviderName() string                               { return "berth" }
func (*cloud) HasClusterID() bool                                 { return true }

func (c *cloud) GetLoadBalancerName(_ context.Context, _ string, s *corev1.Service) string {
	return balancer.Name(c.prefix, s)
}

// statusOf returns the floating IP, or else the virtual IP. With both, DNS controllers would publish a private address.
func statusOf(r *berthv1.Resource) *corev1.LoadBalancerStatus {
	status := &corev1.LoadBalancerStatus{}
	if addresses := resource.Details(r, &berthv1.LoadBalancerStatus{}).GetAddresses(); len(addresses) > 0 {
		status.Ingress = []corev1.LoadBalancerIngress{{IP: addresses[0]}}
	}
	return status
}

func (c *cloud) GetLoadBalancer(ctx context.Context, _ string, s *corev1.Service) (*corev1.LoadBalancerStatus, bool, error) {
	r, err := c.api.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: traffickind.LoadBalancer.Name, Name: balancer.Name(c.prefix, s), Consistent: true})
	if problem.Is(err, problem.NotFound) {
		return nil, false, nil
	}
	return statusOf(r), err == nil, err
}

func (c *cloud) set(ctx context.Context, s *corev1.Service, nodes []*corev1.Node) (*berthv1.Resource, error) {
	spec, err := balancer.Spec(c.network, s, nodes)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.released() {
		return nil, cloudapi.NewRetryError("the load balancers were released; run the action wait", 15*time.Second)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := c.api.Resources.SetResource(ctx, &berthv1.SetResourceRequest{Kind: traffickind.LoadBalancer.Name, Name: balancer.Name(c.prefix, s), Spec: resource.Encode(spec)})
	return resp.GetResource(), err
}

// EnsureLoadBalancer returns the address only once the load balancer listens. Until then, the service's events have the reason.
func (c *cloud) EnsureLoadBalancer(ctx context.Context, _ string, s *corev1.Service, nodes []*corev1.Node) (*corev1.LoadBalancerStatus, error) {
	r, err := c.set(ctx, s, nodes)
	if err != nil {
		return nil, err
	}
	if status := r.GetStatus(); !balancer.Listening(r) {
		return nil, cloudapi.NewRetryError(fmt.Sprintf("load balancer %s is not ready: %s", r.GetName(), cmp.Or(status.GetReason(), "it is being configured")), 5*time.Second)
	}
	return statusOf(r), nil
}

func (c *cloud) UpdateLoadBalancer(ctx context.Context, _ string, s *corev1.Service, nodes []*corev1.Node) error {
	_, err := c.set(ctx, s, nodes)
	return err
}

func (c *cloud) EnsureLoadBalancerDeleted(ctx context.Context, _ string, s *corev1.Service) error {
	return deleteResource(ctx, c.api, traffickind.LoadBalancer.Name, balancer.Name(c.prefix, s))
}

// release deletes all of the cluster's load balancers, and describes those that remain.
func (c *cloud) release(ctx context.Context) (remaining []string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all, err := project.List(ctx, c.api, traffickind.LoadBalancer.Name, c.prefix)
	for _, r := range all {
		remaining, err = append(remaining, "deleting the load balancer "+r.GetName()), errors.Join(err, deleteResource(ctx, c.api, r.GetKind(), r.GetName()))
	}
	return remaining, err
}

func deleteResource(ctx context.Context, api *client.Client, kind, name string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if _, err := api.Resources.DeleteResource(ctx, &berthv1.DeleteResourceRequest{Kind: kind, Name: name}); !problem.Is(err, problem.NotFound) {
		return err
	}
	return nil
}
