package ceph

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/controller"
	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/controllers"
	"github.com/berthd/berth/server/state"
)

const (
	bucketVariables = "buckets/"
	usageInterval   = 5 * time.Minute

	errNoGateway = controllers.Waiting("waiting for an S3 gateway; an operator can follow it with berth storage status")
	errNoIO      = controllers.Waiting("waiting until Ceph can read and write all data")
)

func (s *Service) runBuckets(ctx context.Context) {
	c := controllers.ForKind[*berthv1.Bucket]{Kind: resource.Bucket, Name: resource.Bucket.Name, Apply: s.applyBucket, Cleanup: s.deleteBucket}.Controller(s.h.Leader())
	c.Sources = append(c.Sources, controllers.FeedOf(s.h.Store, resource.Bucket.Name, []state.Table{state.TableVariables}, func(c *state.Change, add func(controller.Key)) {
		v, _ := c.Before().(*berthv1.Variable)
		if name, ok := strings.CutPrefix(v.GetName(), bucketVariables); ok {
			add(controller.Key{Namespace: v.GetNamespace(), Name: name})
		}
	}))
	c.Run(ctx)
}

// orderBucket has a host with a gateway perform an order.
func (s *Service) orderBucket(ctx context.Context, timeout time.Duration, order *berthv1.BucketOrder) (*berthv1.BucketReport, error) {
	view := s.h.Store.View()
	status := resource.CephStatus(view.Resource(ref))
	for _, h := range status.GetHosts() {
		if node := view.Node(h.GetNodeId()); h.GetGateway().GetReady() && node.GetStatus() == berthv1.Node_ready {
			result, err := s.send(ctx, node, timeout, &berthv1.CephOrder{Fsid: status.GetFsid(), Action: &berthv1.CephOrder_Bucket{Bucket: order}})
			return result.GetBucket(), err
		}
	}
	return nil, errNoGateway
}

// bucketVariable returns the decrypted variable with a bucket's name, or nil. Its item "id" shows whose it is.
func (s *Service) bucketVariable(view *state.View, r *berthv1.Resource) (*berthv1.Variable, error) {
	return s.h.Keyring.Decrypt(view, view.Variable(r.GetNamespace(), bucketVariables+r.GetName()))
}

func (s *Service) applyBucket(ctx context.Context, r *berthv1.Resource, spec *berthv1.Bucket, out *berthv1.ResourceStatus) (time.Duration, error) {
	status, view := resource.BucketStatus(r), s.h.Store.View()
	order := &berthv1.BucketOrder{Action: berthv1.BucketOrder_update, Id: cmp.Or(spec.GetAdopt(), status.GetId()), Name: r.GetName(), QuotaMib: spec.GetQuotaMib()}
	if order.GetId() == "" { // the ID is committed before Ceph knows it
		status.Id = strings.ReplaceAll(uuid.NewString(), "-", "")
		out.Ready, out.Reason, out.Details = false, "creating the bucket", resource.Encode(status)
		return time.Millisecond, nil
	}
	if !status.GetCreated() && spec.GetAdopt() == "" {
		order.Action = berthv1.BucketOrder_create
	}
	cluster, name := resource.CephStatus(view.Resource(ref)), bucketVariables+r.GetName()
	stored, err := s.bucketVariable(view, r)
	switch {
	case err != nil:
		return 0, err
	case stored != nil && stored.GetItems()["id"] != order.GetId():
		return 0, controllers.Waiting(fmt.Sprintf("the variable %s exists, and is not this bucket's; delete it", name))
	case cluster.GetS3Endpoint() == "":
		return 0, errNoGateway
	case cluster.GetHealth() == unavailable:
		return 0, errNoIO
	}
	report, err := s.orderBucket(ctx, cephTimeout, order)
	switch {
	case err != nil:
		return 0, err
	case report.GetAccessKey() == "" && status.GetCreated():
		return 0, controllers.Waiting("Ceph no longer has the bucket; delete the resource, and create it again")
	case report.GetAccessKey() == "":
		return 0, controllers.Waiting("Ceph has no bucket with the ID " + order.GetId())
	}
	items := map[string]string{
		"id": order.GetId(), "bucket": r.GetName(), "endpoint": cluster.GetS3Endpoint(), "access_key": report.GetAccessKey(), "secret_key": report.GetSecretKey(),
	}
	if !maps.Equal(items, stored.GetItems()) {
		if err := s.storeVariable(ctx, view, &berthv1.Variable{Namespace: r.GetNamespace(), Name: name, Items: items}); err != nil {
			return 0, err
		}
	}
	used := report.GetUsedBytes() >> 20
	out.Details = resource.Encode(&berthv1.BucketStatus{
		Id: order.GetId(), Created: true, Endpoint: cluster.GetS3Endpoint(), Variable: name, QuotaMib: spec.GetQuotaMib(), UsedMib: used - used%max(spec.GetQuotaMib()/100, 1),
	})
	return usageInterval, nil
}

// admitBucketDeletion refuses the deletion of a bucket that may have objects, unless its spec allows that.
func (s *Service) admitBucketDeletion(ctx context.Context, r *berthv1.Resource) error {
	status := resource.BucketStatus(r)
	if !status.GetCreated() || resource.Bucket.Spec(r).GetForceDestroy() || r.GetDeleteTime() != nil {
		return nil
	}
	const force = "set force_destroy = true to delete the bucket with its objects"
	report, err := s.orderBucket(ctx, hostTimeout, &berthv1.BucketOrder{Action: berthv1.BucketOrder_inspect, Id: status.GetId()})
	if err != nil {
		return problem.New(problem.Conflict, "name", "cannot confirm that bucket %q is empty: %s", r.GetName(), err.Error()).WithRemedy("try again, or " + force)
	} else if report.GetObjects() > 0 {
		return problem.New(problem.Conflict, "name", "bucket %q is not empty (objects: %d)", r.GetName(), report.GetObjects()).WithRemedy("delete the objects, or " + force)
	}
	return nil
}

// deleteBucket deletes a bucket and then its variable. The gateway checks again that it is empty.
func (s *Service) deleteBucket(ctx context.Context, r *berthv1.Resource, spec *berthv1.Bucket) error {
	status, view := resource.BucketStatus(r), s.h.Store.View()
	v, err := s.bucketVariable(view, r)
	if err != nil {
		return err
	}
	id := cmp.Or(spec.GetAdopt(), status.GetId())
	delivered := id != "" && v.GetItems()["id"] == id
	order := &berthv1.BucketOrder{Action: berthv1.BucketOrder_delete, Id: status.GetId()}
	if spec.GetForceDestroy() {
		order.Action = berthv1.BucketOrder_purge
	}
	if order.GetId() != "" { // an adoption that has not succeeded deletes nothing
		_, err = s.orderBucket(ctx, cephTimeout, order)
	}
	// A bucket whose keys no client has had is empty, and a cluster without hosts has nothing left to delete.
	hasHosts := slices.ContainsFunc(resource.CephStatus(view.Resource(ref)).GetHosts(), func(h *host) bool { return view.Node(h.GetNodeId()) != nil })
	if err != nil && (status.GetCreated() || delivered) && hasHosts {
		return err
	}
	if !delivered {
		return nil
	}
	return controllers.Commit(ctx, s.h.Proposer, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_VariableDeleted{VariableDeleted: &berthv1.VariableDeleted{
			Namespace: v.GetNamespace(), Name: v.GetName(), Check: true, CheckRevision: v.GetModifyRevision(),
		}}
	})
}
