package controllers

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
)

const loopWorkers = 8

// newLoop returns a function that reconciles an informer's objects until its context is cancelled.
// reconcile receives a copy, and is repeated with backoff after an error.
func newLoop[T runtime.Object](log *slog.Logger, informer cache.SharedIndexInformer, reconcile func(context.Context, T) error) (func(context.Context), error) {
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[string](time.Second, 30*time.Second))
	_, err := informer.AddEventHandler(onChange(func(object any) {
		// A failing object waits for its backoff, although recording the error changes it.
		if key, err := cache.DeletionHandlingMetaNamespaceKeyFunc(object); err == nil && queue.NumRequeues(key) == 0 {
			queue.Add(key)
		}
	}))
	process := func(ctx context.Context, key string) {
		defer queue.Done(key)
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		failed := queue.NumRequeues(key) > 0
		if object, exists, _ := informer.GetStore().GetByKey(key); exists {
			if err := reconcile(ctx, object.(T).DeepCopyObject().(T)); err != nil {
				log.Warn("reconciliation failed", "object", key, "error", err)
				queue.AddRateLimited(key)
				return
			}
		}
		if queue.Forget(key); failed { // for the changes that were ignored meanwhile
			queue.Add(key)
		}
	}
	return func(ctx context.Context) {
		context.AfterFunc(ctx, queue.ShutDown)
		var wg sync.WaitGroup
		for range loopWorkers {
			wg.Go(func() {
				for key, closed := queue.Get(); !closed; key, closed = queue.Get() {
					process(ctx, key)
				}
			})
		}
		wg.Wait()
	}, err
}
