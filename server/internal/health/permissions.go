package health

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"HealthService/ListProblems":     permit.Authenticated().Computing(), // the handler selects those that the caller may see
	"HealthService/TestNotification": permit.InNamespace(acl.Submit),
}
