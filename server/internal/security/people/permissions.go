package people

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"UserService/CreateUser":           permit.InCluster(acl.Admin).Strict(),
	"UserService/ListUsers":            permit.InCluster(acl.Admin).Strict().Unaudited(),
	"UserService/GetUser":              permit.InCluster(acl.Admin).Strict().Unaudited(),
	"UserService/UpdateUser":           permit.InCluster(acl.Admin).Strict(),
	"UserService/ResetUser":            permit.InCluster(acl.Admin).Strict(),
	"UserService/DeleteUser":           permit.InCluster(acl.Admin).Strict(),
	"UserService/CheckInvitation":      permit.Public().Strict(),
	"UserService/AcceptInvitation":     permit.Public().Audited().Strict(),
	"UserService/PasswordLogin":        permit.Public().Audited().Strict(),
	"UserService/UpdateAccount":        permit.OwnAccount(),
	"UserService/ChangePassword":       permit.OwnAccount(),
	"UserService/StartSecondFactor":    permit.OwnAccount().WhileEnrolling(),
	"UserService/FinishSecondFactor":   permit.OwnAccount().WhileEnrolling(),
	"UserService/RemoveSecondFactor":   permit.OwnAccount(),
	"UserService/ReplaceRecoveryCodes": permit.OwnAccount(),
}
