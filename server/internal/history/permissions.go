package history

import (
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	// The handlers select the records that the caller may see.
	"HistoryService/ListHistory":      permit.Authenticated(),
	"HistoryService/ListFinishedJobs": permit.Authenticated(),
	"HistoryService/GetFinishedJob":   permit.Authenticated(),
	"HistoryService/GetUsageReport":   permit.Authenticated(),

	// Each project's waits depend on the jobs of all others.
	"HistoryService/ReplayHistory": permit.Everywhere(acl.ClusterRead).Unaudited().Idempotent().Computing().Transfer(),

	"HistoryPeerService/CopyHistory":  permit.PeerOnly(identity.Server),
	"HistoryPeerService/NoteHistory":  permit.PeerOnly(identity.Server),
	"HistoryPeerService/CheckHistory": permit.PeerOnly(identity.Server),
}
