package traffic

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/traffic/certificates"
)

// certificateService describes the certificates of load balancers.
type certificateService struct {
	berthv1.UnimplementedCertificateServiceServer
	a *service
}

func (s certificateService) GetIssuingCA(context.Context, *berthv1.GetIssuingCARequest) (*berthv1.IssuingCA, error) {
	text, err := certificates.IssuingCA(s.a.Store.View(), s.a.Keyring)
	if err != nil {
		return nil, err
	}
	return &berthv1.IssuingCA{Certificate: text}, nil
}
