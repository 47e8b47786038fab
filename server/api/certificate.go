package api

import (
	"context"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/acl"
	"github.com/berthd/berth/server/internal/certificates"
)

// certificateService describes the certificates of load balancers.
type certificateService struct {
	berthv1.UnimplementedCertificateServiceServer
	a *API
}

func (s certificateService) GetIssuingCA(context.Context, *berthv1.GetIssuingCARequest) (*berthv1.IssuingCA, error) {
	text, err := certificates.IssuingCA(s.a.store.View(), s.a.keyring)
	if err != nil {
		return nil, err
	}
	return &berthv1.IssuingCA{Certificate: text}, nil
}

// authorizeSecrets refuses a load balancer that would serve a variable that the caller cannot read.
func authorizeSecrets(ctx context.Context, ref *berthv1.ResourceRef, set *berthv1.ResourceSpecSet) error {
	if ref.GetKind() != resource.LoadBalancer.Name || permissionsOf(ctx).Allows(acl.SecretRead, ref.GetNamespace()) ||
		len(resource.TLSSecrets(resource.LoadBalancer.Spec(&berthv1.Resource{Spec: set.GetSpec()}))) == 0 {
		return nil
	}
	return problem.New(problem.Denied, "listeners", "a load balancer with tls.secrets needs the capability secret-read in namespace %q", ref.GetNamespace()).
		WithRemedy("ask an administrator for the capability, or use ACME or the cluster's CA")
}
