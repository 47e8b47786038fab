package api

import (
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/server/internal/security/acl"
)

// securityRules covers projects, users, tokens, certificates and keys.
var securityRules = map[string]rule{
	"NamespaceService/ListNamespaces":    authenticated(),
	"NamespaceService/GetNamespace":      onNamespace(acl.Read),
	"NamespaceService/GetNamespaceUsage": onNamespace(acl.Read),
	"NamespaceService/SetNamespace":      inCluster(acl.ClusterWrite),
	"NamespaceService/DeleteNamespace":   inCluster(acl.ClusterWrite),

	// The handlers also require the capabilities of the role that they grant.
	"ProjectService/CreateProject":        inCluster(acl.ClusterWrite).strictIfOn(),
	"ProjectService/ListProjectMembers":   inNamespace(acl.Read),
	"ProjectService/SetProjectMember":     inNamespace(acl.Members).strict(),
	"ProjectService/RemoveProjectMember":  inNamespace(acl.Members).strict(),
	"ProjectService/CreateServiceAccount": inNamespace(acl.Members).strict(),

	"AuthService/StartLogin":   public(),
	"AuthService/Login":        public().audited(),
	"AuthService/GetCaller":    authenticated().whileEnrolling(),
	"AuthService/Logout":       authenticated().audited().strict().whileEnrolling(),
	"AuthService/CreateToken":  inCluster(acl.Admin).strict().orLogin(),
	"AuthService/ListTokens":   inCluster(acl.Admin).strict().orLogin(),
	"AuthService/RevokeToken":  inCluster(acl.Admin).strict().orLogin(),
	"AuthService/ListPolicies": inCluster(acl.Admin).strict(),
	"AuthService/GetPolicy":    inCluster(acl.Admin).strict(),
	"AuthService/SetPolicy":    inCluster(acl.Admin).strict(),
	"AuthService/DeletePolicy": inCluster(acl.Admin).strict(),
	"AuthService/AllowGroup":   inCluster(acl.Admin).strict(),
	"AuthService/ImportToken":  peerOnly(identity.Server).strict(),

	"UserService/CreateUser":           inCluster(acl.Admin).strict(),
	"UserService/ListUsers":            inCluster(acl.Admin).strict().unaudited(),
	"UserService/GetUser":              inCluster(acl.Admin).strict().unaudited(),
	"UserService/UpdateUser":           inCluster(acl.Admin).strict(),
	"UserService/ResetUser":            inCluster(acl.Admin).strict(),
	"UserService/DeleteUser":           inCluster(acl.Admin).strict(),
	"UserService/CheckInvitation":      public().strict(),
	"UserService/AcceptInvitation":     public().audited().strict(),
	"UserService/PasswordLogin":        public().audited().strict(),
	"UserService/UpdateAccount":        ownAccount(),
	"UserService/ChangePassword":       ownAccount(),
	"UserService/StartSecondFactor":    ownAccount().whileEnrolling(),
	"UserService/FinishSecondFactor":   ownAccount().whileEnrolling(),
	"UserService/RemoveSecondFactor":   ownAccount(),
	"UserService/ReplaceRecoveryCodes": ownAccount(),

	"ClusterService/JoinCluster":       public().audited(),
	"ClusterService/RenewCertificate":  peerOnly(identity.Node).audited().strict(),
	"ClusterService/GetCA":             authenticated(),
	"ClusterService/ListCertificates":  inCluster(acl.ClusterRead),
	"ClusterService/CreateJoinToken":   inCluster(acl.Admin).strict(),
	"ClusterService/ListJoinTokens":    inCluster(acl.Admin).strict(),
	"ClusterService/DeleteJoinToken":   inCluster(acl.Admin).strict(),
	"ClusterService/RevokeCertificate": inCluster(acl.Admin).strict(),
	"ClusterService/RotateCA":          inCluster(acl.Admin).strict(),
	"ClusterService/RotateSecret":      inCluster(acl.Admin).strict(),
	"ClusterService/RevokeServer":      inCluster(acl.Admin).strict(),
	"ClusterService/ForgetServer":      inCluster(acl.Admin),
	"ClusterService/SetAuthMode":       inCluster(acl.Admin).strict(),
	"ClusterService/ListConductors":    inCluster(acl.ClusterRead),
	"ClusterService/ApproveConductor":  inCluster(acl.Admin).strict(),
	"ClusterService/RevokeConductor":   inCluster(acl.Admin).strict(),

	"KeyringService/GetKeyring":       inCluster(acl.ClusterRead),
	"KeyringService/RotateKeyring":    inCluster(acl.Admin),
	"KeyringService/ExportServerKeys": inCluster(acl.Admin).strict(),
	"KeyringService/SetKeyService":    inCluster(acl.Admin).strict(),
}
