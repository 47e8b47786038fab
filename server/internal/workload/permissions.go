package workload

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"TimeShareService/SwitchTimeShare": permit.InNamespace(acl.Lifecycle),
}
