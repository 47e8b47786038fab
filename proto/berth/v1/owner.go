package berthv1

// AsOwner returns the value of Job.owner for the resource's jobs.
func (r *Resource) AsOwner() string { return r.GetKind() + "/" + r.GetName() }
