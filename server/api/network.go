package api

import berthv1 "github.com/berthd/berth/proto/berth/v1"

type networkService struct {
	berthv1.UnimplementedNetworkServiceServer
	a *API
}
