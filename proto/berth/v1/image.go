package berthv1

// Ref returns the reference to this version of the image, "name@sha256:...".
func (x *Image) Ref() string { return x.GetName() + "@" + x.GetDigest() }
