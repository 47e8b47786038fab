package image

import (
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	// The handlers omit the images of namespaces that the caller cannot read. They require image-write
	// to change a shared image, and image-push to change one of a namespace.
	"ImageService/ListImages":      permit.ForTenants(),
	"ImageService/GetImage":        permit.ForTenants(),
	"ImageService/ListCloudImages": permit.Authenticated(),
	"ImageService/ImportImage":     permit.InNamespace(acl.ImagePush).Or(acl.ImageWrite),
	"ImageService/DownloadImage":   permit.InNamespace(acl.ImagePush).Or(acl.ImageWrite),
	"ImageService/DeleteImage":     permit.InNamespace(acl.ImagePush).Or(acl.ImageWrite),
	"ImageService/MoveImage":       permit.InCluster(acl.ImageWrite),
	"ImageService/PrefetchImage":   prefetching(),

	"RegistryService/ListContainerImages":  permit.Listing(acl.Read),
	"RegistryService/GetContainerImage":    permit.InNamespace(acl.Read),
	"RegistryService/GetManifest":          permit.InNamespace(acl.ImagePull).Idempotent(),
	"RegistryService/GetBlob":              permit.InNamespace(acl.ImagePull).Unaudited().Idempotent(),
	"RegistryService/ReadBlob":             permit.InNamespace(acl.ImagePull).Unaudited(),
	"RegistryService/UploadBlob":           permit.InNamespace(acl.ImagePush).Unaudited(),
	"RegistryService/PutManifest":          permit.InNamespace(acl.ImagePush).Idempotent(),
	"RegistryService/DeleteBlob":           permit.InNamespace(acl.ImagePush),
	"RegistryService/DeleteContainerImage": permit.InNamespace(acl.ImagePush),
	"RegistryService/BuildContainerImage":  permit.InNamespace(acl.ImagePush),

	"ImageUseService/ListImageUses": permit.Listing(acl.Read),
}

// prefetching is the rule of PrefetchImage. A prefetch fills the nodes' disks, and grants them the
// namespace's access to an image.
func prefetching() permit.Rule {
	submit := permit.InNamespace(acl.Submit)
	return permit.Checked(acl.NodeWrite, submit.Check)
}
