package api

import (
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkFeatures refuses a request that uses a feature which some server does not support yet.
func (a *API) checkFeatures(req proto.Message) error {
	if a.features == nil {
		return nil
	}
	return a.features(berthv1.RequirementOf(req))
}
