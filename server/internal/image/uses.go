package image

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/imagepolicy"
	"github.com/berthd/berth/server/internal/image/sbom"
	"github.com/berthd/berth/server/internal/security/acl"
)

// imageUsesTimeout limits the time that one page spends reading from registries.
const imageUsesTimeout = 2 * time.Minute

type imageUseService struct {
	berthv1.UnimplementedImageUseServiceServer
	a *Service
}

// unfiltered adapts a request without a filter to the pager.
type unfiltered struct{ *berthv1.ListImageUsesRequest }

func (unfiltered) GetFilter() string { return "" }

func (s imageUseService) ListImageUses(ctx context.Context, q *berthv1.ListImageUsesRequest) (*berthv1.ListImageUsesResponse, error) {
	p, err := rpc.NewPager(unfiltered{q}, &berthv1.JobSummary{})
	if err != nil {
		return nil, err
	}
	var query sbom.Query
	if q.GetPackage() != "" || q.GetVersion() != "" {
		if query, err = sbom.NewQuery(q.GetPackage(), q.GetVersion()); err != nil {
			return nil, err
		}
	}
	topics := []state.Topic{{Table: state.TableJobs}, {Table: state.TableAllocs}}
	return rpc.Read(ctx, s.a.Backend, q, topics, func(view *state.View) (*berthv1.ListImageUsesResponse, error) {
		uses, next := usesOnPage(ctx, view, rpc.NamespaceOf(q), p)
		reading, cancel := context.WithTimeout(ctx, imageUsesTimeout)
		defer cancel()
		if q.GetCheck() {
			uses = s.a.imagePolicies.Check(reading, view, uses, "")
		} else {
			uses = slices.DeleteFunc(uses, func(u imagepolicy.Use) bool { return u.GetImage() == "" })
		}
		if q.GetPackage() != "" {
			uses = s.a.imagePolicies.Search(reading, view, uses, query)
		}
		if ctx.Err() != nil {
			return nil, problem.From(context.Cause(ctx))
		}
		resp, bytes := &berthv1.ListImageUsesResponse{NextPageToken: next}, 0
		for i, u := range uses {
			if bytes > rpc.MaxPageBytes && (u.GetJob() != uses[i-1].GetJob() || u.GetNamespace() != uses[i-1].GetNamespace()) {
				resp.NextPageToken = rpc.EncodeToken(state.JobKey(u.GetNamespace(), u.GetJob()))
				break
			}
			resp.Uses, bytes = append(resp.Uses, u.ImageUse), bytes+proto.Size(u.ImageUse)
		}
		return resp, nil
	})
}

// usesOnPage returns the uses of a page of the jobs that the caller may read, and the next token.
func usesOnPage(ctx context.Context, view *state.View, namespace string, p *rpc.Pager[*berthv1.JobSummary]) (uses []imagepolicy.Use, next string) {
	jobs, allowed := 0, rpc.PermissionsOf(ctx)
	for job := range rpc.JobsFromPageStart(view, namespace, p) {
		if !allowed.Allows(acl.Read, job.GetNamespace()) {
			continue
		}
		if jobs++; jobs > p.Size {
			return uses, rpc.EncodeToken(state.JobKey(job.GetNamespace(), job.GetName()))
		}
		uses = append(uses, imagepolicy.Uses(view, job)...)
	}
	return uses, ""
}
