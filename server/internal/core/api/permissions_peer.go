package api

import (
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/server/internal/core/permit"
)

// peerRules covers the calls that agents and servers make to each other.
var peerRules = permit.Rules{
	"AgentService/FindPeers":             permit.PeerOnly(identity.Node),
	"AgentService/AnnounceBlobs":         permit.PeerOnly(identity.Node),
	"AgentService/Session":               permit.PeerOnly(identity.Node),
	"AgentService/Stream":                permit.PeerOnly(identity.Node),
	"AgentService/FetchDisk":             permit.PeerOnly(identity.Node),
	"AgentService/TakeOver":              permit.PeerOnly(identity.Node),
	"AgentService/ResolveImage":          permit.PeerOnly(identity.Node),
	"AgentService/AnnounceRestart":       permit.PeerOnly(identity.Node),
	"AgentService/FetchImage":            permit.PeerOnly(identity.Node),
	"AgentService/SignChassis":           permit.PeerOnly(identity.Node),
	"AgentService/DrainAlloc":            permit.PeerOnly(identity.Node),
	"AgentService/OpenPool":              permit.PeerOnly(identity.Node),
	"AgentService/OpenVolume":            permit.PeerOnly(identity.Node),
	"AgentService/OpenInstanceVolume":    permit.PeerOnly(identity.Node),
	"AgentService/ReportInstanceVolumes": permit.PeerOnly(identity.Node),
	"AgentService/CloseVolume":           permit.PeerOnly(identity.Node),

	"InternalService/JoinSwarm":            permit.PeerOnly(identity.Server),
	"InternalService/RecordBlobs":          permit.PeerOnly(identity.Server),
	"InternalService/RegisterNode":         permit.PeerOnly(identity.Server),
	"InternalService/AddVolumeWriter":      permit.PeerOnly(identity.Server),
	"InternalService/RemoveVolumeWriter":   permit.PeerOnly(identity.Server),
	"InternalService/AssignInstanceVolume": permit.PeerOnly(identity.Server),
	"InternalService/AdoptInstanceVolumes": permit.PeerOnly(identity.Server),
	"InternalService/ClaimNode":            permit.PeerOnly(identity.Server),
	"InternalService/ReportAllocs":         permit.PeerOnly(identity.Server),
	"InternalService/RecordUsage":          permit.PeerOnly(identity.Server),
	"InternalService/TouchNodes":           permit.PeerOnly(identity.Server),
	"InternalService/MarkRestarting":       permit.PeerOnly(identity.Server),
	"InternalService/LocateNode":           permit.PeerOnly(identity.Server),
	"InternalService/Relay":                permit.PeerOnly(identity.Server),
	"InternalService/FindImageFiles":       permit.PeerOnly(identity.Server),
	"InternalService/CopyImage":            permit.PeerOnly(identity.Server),
	"InternalService/SendImage":            permit.PeerOnly(identity.Server),

	"UsagePeerService/ReadUsageSteps": permit.PeerOnly(identity.Server),

	"KeyringPeerService/GetSecretFingerprint": permit.PeerOnly(identity.Server),
	"KeyringPeerService/StageSecret":          permit.PeerOnly(identity.Server).Audited().Strict(),
	"KeyringPeerService/SyncKeyFile":          permit.PeerOnly(identity.Server).Strict(),
	"KeyringPeerService/SyncOVN":              permit.PeerOnly(identity.Server),
	"KeyringPeerService/ForgetMember":         permit.PeerOnly(identity.Server),
}
