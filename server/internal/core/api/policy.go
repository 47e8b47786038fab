package api

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/acl"
)

func (s authService) ListPolicies(context.Context, *berthv1.ListPoliciesRequest) (*berthv1.ListPoliciesResponse, error) {
	return &berthv1.ListPoliciesResponse{Policies: slices.AppendSeq(acl.Roles(), s.a.store.View().Policies())}, nil
}

func (s authService) GetPolicy(_ context.Context, q *berthv1.GetPolicyRequest) (*berthv1.Policy, error) {
	return acl.Find(q.GetName(), s.a.store.View().Policy)
}

func (s authService) SetPolicy(ctx context.Context, q *berthv1.SetPolicyRequest) (*berthv1.Policy, error) {
	if err := acl.Validate(q.GetPolicy()); err != nil {
		return nil, err
	}
	policy := proto.CloneOf(q.GetPolicy())
	policy.Builtin = false
	if q.GetCreateOnly() && s.a.store.View().Policy(policy.GetName()) != nil {
		return nil, problem.New(problem.Exists, "policy.name", "policy %q already exists", policy.GetName()).WithRemedy("choose another name")
	}
	if q.GetDryRun() {
		return policy, nil
	}
	if err := s.change(ctx, &berthv1.AccessChanged{Change: &berthv1.AccessChanged_SetPolicy{SetPolicy: policy}, CreateOnly: q.GetCreateOnly()}); err != nil {
		return nil, err
	}
	return acl.Find(policy.GetName(), s.a.store.View().Policy)
}

func (s authService) DeletePolicy(ctx context.Context, q *berthv1.DeletePolicyRequest) (*berthv1.DeletePolicyResponse, error) {
	if acl.Role(q.GetName()) != nil {
		return nil, problem.New(problem.Invalid, "name", "cannot delete the built-in role %q", q.GetName())
	}
	return &berthv1.DeletePolicyResponse{}, s.change(ctx, &berthv1.AccessChanged{Change: &berthv1.AccessChanged_DeletePolicy{DeletePolicy: q.GetName()}})
}
