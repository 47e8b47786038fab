package api

import "github.com/berthd/berth/server/internal/security/acl"

// networkRules covers service discovery, networks, the mesh and peering.
var networkRules = map[string]rule{
	"ServiceService/ListServices":      listing(acl.Read),
	"ServiceService/GetService":        inNamespace(acl.Read),
	"ServiceService/ListAllocServices": onAlloc(acl.Read),

	"CertificateService/GetIssuingCA": authenticated(),

	"MeshService/ListCalls":         inNamespace(acl.Read),
	"MeshService/GetTrustBundle":    authenticated(),
	"MeshService/RotateTrustBundle": inCluster(acl.Admin).strictIfOn(),

	"NetworkService/ListAttachments": listing(acl.Read),
	"NetworkService/TraceConnection": inNamespace(acl.Read),
	"NetworkService/CapturePackets":  insideAlloc(acl.Exec, acl.Sensitive),

	"PeeringService/CreatePeeringToken": inCluster(acl.Admin).strictIfOn(),
	"PeeringService/JoinPeering":        inCluster(acl.Admin).strictIfOn(),
	"PeeringService/ListPeers":          inCluster(acl.ClusterRead),
	"PeeringService/ListImports":        listing(acl.Read),
}
