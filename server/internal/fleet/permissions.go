package fleet

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"IncidentService/ListIncidents": permit.InCluster(acl.ClusterRead),
	"IncidentService/GetIncident":   permit.InCluster(acl.ClusterRead),
	"IncidentService/CloseIncident": permit.InCluster(acl.NodeWrite),

	"CapacityService/GetCapacity": permit.InCluster(acl.Read).Computing(), // the handler selects what the caller may see
	"CapacityService/GetHeadroom": permit.InNamespace(acl.Read).Idempotent().Computing(),
}
