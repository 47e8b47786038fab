package network

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"NetworkService/ListAttachments": permit.Listing(acl.Read),
	"NetworkService/TraceConnection": permit.InNamespace(acl.Read),
	"NetworkService/CapturePackets":  permit.InsideAlloc(acl.Exec, acl.Sensitive).Local(),
}
