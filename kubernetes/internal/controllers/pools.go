package controllers

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/kubernetes/internal/nodepool"
	"github.com/berthd/berth/kubernetes/internal/project"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// replaceAnnotation on a node requests its replacement.
	replaceAnnotation = "berth.local/replace"

	busyInterval = 5 * time.Second
	idleInterval = 5 * time.Minute
)

// pools maintains the VMs of the node pools.
type pools struct {
	Config
	kube kubernetes.Interface
	wake chan struct{}

	mu sync.Mutex
	// discarded maps the root disk's ID of each worker to destroy to the worker's name.
	discarded map[string]string
}

// inventory holds a cluster's VMs and their nodes by name.
type inventory struct {
	vms     map[string]*berthv1.Resource
	nodes   map[string]*corev1.Node
	workers []nodepool.Worker
}

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

func (p *pools) trigger() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

func (p *pools) run(ctx context.Context) {
	var previous []string
	for ctx.Err() == nil {
		pending, err := p.reconcile(ctx)
		if err != nil {
			pending = append(pending, err.Error())
		}
		if !slices.Equal(pending, previous) {
			p.Log.Info("node pools", "pending", pending)
		}
		interval, wake := idleInterval, p.wake
		if previous = pending; len(pending) > 0 {
			interval, wake = busyInterval, nil
		}
		select {
		case <-ctx.Done():
		case <-wake:
		case <-time.After(interval):
		}
	}
}

func isReady(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}

func (p *pools) observe(ctx context.Context) (*inventory, error) {
	// Nodes come first, so that a node without a VM has lost it.
	nodes, err := p.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return p.withVMs(ctx, nodes.Items)
}

func (p *pools) withVMs(ctx context.Context, nodes []corev1.Node) (*inventory, error) {
	vms, err := project.List(ctx, p.API, vmkind.VM.Name, p.Cluster.Prefix())
	if err != nil {
		return nil, err
	}
	inv := &inventory{vms: map[string]*berthv1.Resource{}, nodes: map[string]*corev1.Node{}}
	for i, n := range nodes {
		if n.Spec.ProviderID == "berth://"+n.Name {
			inv.nodes[n.Name] = &nodes[i]
		}
	}
	for _, vm := range vms {
		inv.vms[vm.GetName()] = vm
		owner, ok := p.Cluster.Owner(vm.GetName(), vmkind.VM.Spec(vm))
		if !ok {
			continue
		}
		w := nodepool.Worker{Name: owner.VM, Pool: owner.Pool, Outdated: owner.Template != p.Cluster.Template(owner.Pool, p.Pools[owner.Pool]), Deleting: vm.GetDeleteTime() != nil}
		if n := inv.nodes[w.Name]; n != nil {
			w.Joined, w.Ready, w.Draining = true, isReady(n), metav1.HasAnnotation(n.ObjectMeta, drainAnnotation)
			w.Outdated = w.Outdated || metav1.HasAnnotation(n.ObjectMeta, replaceAnnotation)
		}
		inv.workers = append(inv.workers, w)
	}
	return inv, nil
}

// reconcile takes the next steps, and describes the work that remains.
func (p *pools) reconcile(ctx context.Context) (pending []string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	inv, err := p.observe(ctx)
	if err != nil {
		return nil, err
	}
	p.destroyDisks(ctx, inv)
	step := func(text string, stepErr error) { pending, err = append(pending, text), errors.Join(err, stepErr) }
	for name := range inv.nodes {
		if inv.vms[name] == nil {
			step("deleting the node "+name, ignoreNotFound(p.kube.CoreV1().Nodes().Delete(ctx, name, metav1.DeleteOptions{})))
		}
	}
	counts := map[string]int{}
	for name, pool := range p.Pools {
		if !p.isReleased() {
			counts[name] = pool.Count
		}
	}
	plan := nodepool.Next(counts, inv.workers)
	failed := map[string]error{}
	for _, pool := range plan.Create {
		if failed[pool] == nil {
			failed[pool] = p.create(ctx, pool)
			step("creating a worker in the pool "+pool, failed[pool])
		}
	}
	for _, name := range plan.Delete {
		step("deleting the VM "+name, p.deleteWorker(ctx, name))
	}
	for _, name := range plan.Uncordon {
		step("cancelling the drain of "+name, p.uncordon(ctx, name))
	}
	if plan.Drain != "" {
		step(p.drain(ctx, inv.nodes[plan.Drain]))
	}
	for _, name := range plan.Await {
		step(describe(inv.vms[name], inv.nodes[name]), nil)
	}
	slices.Sort(pending)
	return slices.Compact(pending), errors.Join(err, p.revokeTokens(ctx, inv))
}

func describe(vm *berthv1.Resource, node *corev1.Node) string {
	switch name := vm.GetName(); {
	case vm.GetDeleteTime() != nil:
		return "deleting the VM " + name
	case !vm.GetStatus().GetReady():
		return strings.TrimSuffix("waiting for the VM "+name+": "+vm.GetStatus().GetReason(), ": ")
	case node == nil:
		return fmt.Sprintf("waiting for %s to join; its console is in: berth job logs -n %s %[1]s", name, vm.GetNamespace())
	default:
		return "waiting for the node " + name + " to be ready"
	}
}

func (p *pools) create(ctx context.Context, pool string) error {
	name, secret := p.Cluster.NewName(pool), strings.ToLower(rand.Text()[:16])
	id := nodepool.TokenID(name)
	vm := p.Cluster.VM(name, pool, p.Pools[pool], id+"."+secret)
	vm.Backup = &berthv1.BackupPolicy{} // a worker is never restored, and its volumes have their own backups
	set := &berthv1.SetResourceRequest{Kind: vmkind.VM.Name, Name: name, Spec: resource.Encode(vm), Check: true}
	secrets := p.kube.CoreV1().Secrets(metav1.NamespaceSystem)
	token, err := secrets.Create(ctx, &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "bootstrap-token-" + id, Labels: map[string]string{vmLabel: name}},
		Type:       corev1.SecretTypeBootstrapToken,
		StringData: map[string]string{"token-id": id, "token-secret": secret, "usage-bootstrap-authentication": "true"},
	}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	if _, err = p.API.Resources.SetResource(ctx, set); err != nil {
		if isRefusal(err) { // after other errors, the VM may exist
			err = errors.Join(err, secrets.Delete(ctx, token.Name, metav1.DeleteOptions{}))
		}
		return fmt.Errorf("pool %s: %w", pool, err)
	}
	return nil
}

// vmLabel on a bootstrap token names its VM.
const vmLabel = "berth.local/vm"

// revokeTokens deletes the bootstrap tokens that no VM needs, because they stay readable in the user data.
func (p *pools) revokeTokens(ctx context.Context, inv *inventory) error {
	secrets := p.kube.CoreV1().Secrets(metav1.NamespaceSystem)
	tokens, err := secrets.List(ctx, metav1.ListOptions{LabelSelector: vmLabel})
	if err != nil {
		return err
	}
	for _, token := range tokens.Items {
		// inv lacks the VMs that were created after it was read.
		if vm := token.Labels[vmLabel]; inv.nodes[vm] != nil || inv.vms[vm] == nil && time.Since(token.CreationTimestamp.Time) > 2*callTimeout {
			err = errors.Join(err, ignoreNotFound(secrets.Delete(ctx, token.Name, metav1.DeleteOptions{})))
		}
	}
	return err
}
