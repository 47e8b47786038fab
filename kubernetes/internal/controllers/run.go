// Package controllers connects a Kubernetes cluster to its Berth project. It is the only package that imports
// client-go, which takes minutes to compile, so decisions belong in the other packages.
package controllers

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/client-go/util/cert"
	"k8s.io/cloud-provider/controllers/service"
	controllermetrics "k8s.io/component-base/metrics/prometheus/controllers"
	provisioning "sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/kubernetes/internal/balancer"
	"github.com/berthd/berth/kubernetes/internal/csidriver"
	"github.com/berthd/berth/kubernetes/internal/nodepool"
)

// callTimeout bounds one step of a controller, so that a hung connection does not stall it.
const callTimeout = 2 * time.Minute

// Config configures Run.
type Config struct {
	API        *client.Client
	Kubeconfig string
	// Cluster has no ID and no CA yet.
	Cluster nodepool.Cluster
	Pools   map[string]nodepool.Pool
	// Actions receives the requests of the pack's actions.
	Actions net.Listener
	// ReleasedFile exists from the action "release" until the next "wait". Meanwhile, nothing is created.
	ReleasedFile string
	Log          *slog.Logger
}

// Run runs the controllers while it holds their lease. It returns when ctx is cancelled or the lease is lost.
func Run(ctx context.Context, cfg Config) error {
	rest, err := clientcmd.BuildConfigFromFlags("", cfg.Kubeconfig)
	if err != nil {
		return err
	}
	rest.QPS, rest.Burst, cfg.Cluster.CA = 20, 50, rest.CAData
	kube, err := kubernetes.NewForConfig(rest)
	if err != nil {
		return err
	}
	ca, err := cert.ParseCertsPEM(rest.CAData)
	if err != nil {
		return err
	}
	cfg.Cluster.ID = nodepool.ClusterID(cfg.Cluster.Name, string(ca[0].RawSubjectPublicKeyInfo))
	workers := &pools{Config: cfg, kube: kube, wake: make(chan struct{}, 1), discarded: map[string]string{}}
	provider := &cloud{api: cfg.API, network: cfg.Cluster.Network, prefix: balancer.Prefix(cfg.Cluster.Name, cfg.Cluster.ID), released: cfg.isReleased}
	running, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var leading atomic.Bool
	go func() { stop(serveActions(running, workers, provider, &leading)) }()
	leaderelection.RunOrDie(running, leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: "berth-kubernetes"},
			Client:    kube.CoordinationV1(), LockConfig: resourcelock.ResourceLockConfig{Identity: rand.Text()},
		},
		// The lease outlasts the replacement of a single API server.
		LeaseDuration: 90 * time.Second, RenewDeadline: 75 * time.Second, RetryPeriod: 5 * time.Second, ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(ctx context.Context) {
				leading.Store(true)
				go func() {
					if err := provider.audit(ctx, kube, cfg.Log); err != nil {
						stop(err)
					}
				}()
				if err := lead(ctx, workers, provider); err != nil {
					stop(err)
				}
			},
			OnStoppedLeading: func() { stop(errors.New("the controllers' lease has expired")) },
		},
	})
	if ctx.Err() != nil {
		return nil
	}
	return context.Cause(running)
}

func lead(ctx context.Context, workers *pools, provider *cloud) error {
	cfg, kube := workers.Config, workers.kube
	if err := installDriver(ctx, kube, cfg.Cluster.StoragePool); err != nil {
		return fmt.Errorf("installing the CSI driver: %w", err)
	}
	factory, driver := informers.NewSharedInformerFactory(kube, 12*time.Hour), &csidriver.Controller{API: cfg.API}
	services, err := service.New(provider, kube, factory.Core().V1().Services(), factory.Core().V1().Nodes(), cfg.Cluster.Name, nil)
	if err != nil {
		return err
	}
	if _, err := factory.Core().V1().Nodes().Informer().AddEventHandler(onChange(func(any) { workers.trigger() })); err != nil {
		return err
	}
	volumes := &volumes{Config: cfg, kube: kube, driver: driver}
	attacher, err := newLoop(cfg.Log, factory.Storage().V1().VolumeAttachments().Informer(), volumes.attach)
	resizer, resizerErr := newLoop(cfg.Log, factory.Core().V1().PersistentVolumeClaims().Informer(), volumes.resize)
	if err := errors.Join(err, resizerErr); err != nil {
		return err
	}
	claims := provisioning.NewProvisionController(ctx, kube, csidriver.Name, volumes, provisioning.LeaderElection(false), provisioning.AddFinalizer(true),
		provisioning.FailedProvisionThreshold(0), provisioning.FailedDeleteThreshold(0), provisioning.RetryIntervalMax(time.Minute),
		provisioning.ProvisionTimeout(callTimeout), provisioning.DeletionTimeout(callTimeout))

	var wg sync.WaitGroup
	factory.Start(ctx.Done())
	wg.Go(func() { services.Run(ctx, 2, controllermetrics.NewControllerManagerMetrics("berth")) })
	wg.Go(func() { claims.Run(ctx) })
	wg.Go(func() { attacher(ctx) })
	wg.Go(func() { resizer(ctx) })
	wg.Go(func() { workers.run(ctx) })
	wg.Wait()
	return nil
}

func onChange(f func(any)) cache.ResourceEventHandler {
	return cache.ResourceEventHandlerFuncs{AddFunc: f, UpdateFunc: func(_, object any) { f(object) }, DeleteFunc: f}
}
