package berthv1

// AsOwner returns the value of Job.owner for the resource's jobs.
func (x *Resource) AsOwner() string { return x.GetKind() + "/" + x.GetName() }
