package traffic

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"CertificateService/GetIssuingCA": permit.Authenticated(),

	"MeshService/ListCalls":         permit.InNamespace(acl.Read),
	"MeshService/GetTrustBundle":    permit.Authenticated(),
	"MeshService/RotateTrustBundle": permit.InCluster(acl.Admin).StrictIfOn(),

	"PeeringService/CreatePeeringToken": permit.InCluster(acl.Admin).StrictIfOn(),
	"PeeringService/JoinPeering":        permit.InCluster(acl.Admin).StrictIfOn(),
	"PeeringService/ListPeers":          permit.InCluster(acl.ClusterRead),
	"PeeringService/ListImports":        permit.Listing(acl.Read),
}
