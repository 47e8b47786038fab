package berthv1

// AsOwner returns the value of Job.owner for the resource's jobs.
func (x *Resource) AsOwner() string { return x.GetKind() + "/" + x.GetName() }

// OwnedByVM reports whether the job belongs to the vm resource of the same name.
func (x *Job) OwnedByVM() bool { return x.GetOwner() == "vm/"+x.GetName() }
