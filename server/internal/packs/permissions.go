package packs

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	// The calls that these make for the caller are authorized again.
	"CatalogueService/PublishPack":  permit.InNamespace(acl.Submit), // and cluster-write for all projects
	"CatalogueService/WithdrawPack": permit.InNamespace(acl.Submit),

	"PackService/ListCatalogue": permit.Authenticated(),
	"PackService/InspectPack":   permit.InCluster(acl.Submit).Unaudited(),
	"PackService/ListPacks":     permit.Listing(acl.Read),
	"PackService/GetPack":       permit.InNamespace(acl.Read),
	"PackService/ChangePack":    permit.InNamespace(acl.Submit),
	"PackService/RunPackAction": permit.InNamespace(acl.Read).Audited().Local(),
}
