package berthv1

import "strings"

// StoreRegistry is the registry name that stands for the cluster's image store in a container
// task's image. It is never resolved or dialed.
const StoreRegistry = "images.berth"

// StoreImage names a container image or a repository in the cluster's image store.
type StoreImage struct {
	Namespace, Repository string
	// Tag and Digest may be empty. Digest takes precedence.
	Tag, Digest string
}

// ParseStoreImage splits "images.berth/NAMESPACE/REPOSITORY[:TAG][@DIGEST]". It returns false for
// any other registry, and does not validate the parts.
func ParseStoreImage(text string) (StoreImage, bool) {
	path, ok := strings.CutPrefix(text, StoreRegistry+"/")
	if !ok {
		return StoreImage{}, false
	}
	namespace, name, _ := strings.Cut(path, "/")
	return StoreImageIn(namespace, name), true
}

// StoreImageIn splits "REPOSITORY[:TAG][@DIGEST]", and does not validate the parts.
func StoreImageIn(namespace, name string) StoreImage {
	i := StoreImage{Namespace: namespace}
	name, i.Digest, _ = strings.Cut(name, "@")
	i.Repository, i.Tag, _ = strings.Cut(name, ":")
	return i
}

// Name returns "REPOSITORY[:TAG][@DIGEST]".
func (i StoreImage) Name() string {
	name := i.Repository
	if i.Tag != "" {
		name += ":" + i.Tag
	}
	if i.Digest != "" {
		name += "@" + i.Digest
	}
	return name
}

// String returns the reference as a job spells it.
func (i StoreImage) String() string { return StoreRegistry + "/" + i.Namespace + "/" + i.Name() }

// StoreImage returns the container image that the task takes from the cluster's image store, if any.
func (x *Task) StoreImage() (StoreImage, bool) {
	if x.GetDriver() != "container" {
		return StoreImage{}, false
	}
	return ParseStoreImage(x.GetConfig().GetFields()["image"].GetStringValue())
}

// Describes returns the digest of the image that a signature, attestation or SBOM belongs to, or
// "". That is the subject, or the digest in a tag such as cosign's "sha256-HEX.sig".
func (x *ContainerImage) Describes() string {
	for _, tag := range x.GetTags() {
		name, _, _ := strings.Cut(tag, ".")
		if hex, ok := strings.CutPrefix(name, "sha256-"); ok && len(hex) == 64 && x.GetSubject() == "" {
			return "sha256:" + hex
		}
	}
	return x.GetSubject()
}
