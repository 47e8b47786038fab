package api

import (
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

// securityRules covers projects, tokens, certificates and keys.
var securityRules = permit.Rules{
	"NamespaceService/ListNamespaces":    permit.Authenticated(),
	"NamespaceService/GetNamespace":      onNamespace(acl.Read),
	"NamespaceService/GetNamespaceUsage": onNamespace(acl.Read),
	"NamespaceService/SetNamespace":      permit.InCluster(acl.ClusterWrite).Idempotent(),
	"NamespaceService/DeleteNamespace":   permit.InCluster(acl.ClusterWrite),

	// The handlers also require the capabilities of the role that they grant.
	"ProjectService/CreateProject":        permit.InCluster(acl.ClusterWrite).StrictIfOn(),
	"ProjectService/ListProjectMembers":   permit.InNamespace(acl.Read),
	"ProjectService/SetProjectMember":     permit.InNamespace(acl.Members).Strict(),
	"ProjectService/RemoveProjectMember":  permit.InNamespace(acl.Members).Strict(),
	"ProjectService/CreateServiceAccount": permit.InNamespace(acl.Members).Strict(),

	"AuthService/StartLogin":   permit.Public(),
	"AuthService/Login":        permit.Public().Audited(),
	"AuthService/GetCaller":    permit.Authenticated().WhileEnrolling(),
	"AuthService/Logout":       permit.Authenticated().Audited().Strict().WhileEnrolling(),
	"AuthService/CreateToken":  permit.InCluster(acl.Admin).Strict().OrLogin(),
	"AuthService/ListTokens":   permit.InCluster(acl.Admin).Strict().OrLogin(),
	"AuthService/RevokeToken":  permit.InCluster(acl.Admin).Strict().OrLogin(),
	"AuthService/ListPolicies": permit.InCluster(acl.Admin).Strict(),
	"AuthService/GetPolicy":    permit.InCluster(acl.Admin).Strict(),
	"AuthService/SetPolicy":    permit.InCluster(acl.Admin).Strict(),
	"AuthService/DeletePolicy": permit.InCluster(acl.Admin).Strict(),
	"AuthService/AllowGroup":   permit.InCluster(acl.Admin).Strict(),
	"AuthService/ImportToken":  permit.PeerOnly(identity.Server).Strict(),

	"AuthService/ListUnconfirmedCredentials": permit.InCluster(acl.Admin).Strict(),
	"AuthService/ConfirmCredentials":         permit.InCluster(acl.Admin).Strict(),

	"ClusterService/JoinCluster":       permit.Public().Audited(),
	"ClusterService/RenewCertificate":  permit.PeerOnly(identity.Node).Audited().Strict(),
	"ClusterService/GetCA":             permit.Authenticated(),
	"ClusterService/ListCertificates":  permit.InCluster(acl.ClusterRead),
	"ClusterService/CreateJoinToken":   permit.InCluster(acl.Admin).Strict(),
	"ClusterService/ListJoinTokens":    permit.InCluster(acl.Admin).Strict(),
	"ClusterService/DeleteJoinToken":   permit.InCluster(acl.Admin).Strict(),
	"ClusterService/RevokeCertificate": permit.InCluster(acl.Admin).Strict(),
	"ClusterService/RotateCA":          permit.InCluster(acl.Admin).Strict(),
	"ClusterService/RotateSecret":      permit.InCluster(acl.Admin).Strict(),
	"ClusterService/RevokeServer":      permit.InCluster(acl.Admin).Strict(),
	"ClusterService/ForgetServer":      permit.InCluster(acl.Admin),
	"ClusterService/SetAuthMode":       permit.InCluster(acl.Admin).Strict(),
	"ClusterService/ListConductors":    permit.InCluster(acl.ClusterRead),
	"ClusterService/ApproveConductor":  permit.InCluster(acl.Admin).Strict(),
	"ClusterService/RevokeConductor":   permit.InCluster(acl.Admin).Strict(),

	"KeyringService/GetKeyring":       permit.InCluster(acl.ClusterRead),
	"KeyringService/RotateKeyring":    permit.InCluster(acl.Admin),
	"KeyringService/ExportServerKeys": permit.InCluster(acl.Admin).Strict().Local(),
	"KeyringService/SetKeyService":    permit.InCluster(acl.Admin).Strict(),
}
