package vmdef

import "github.com/berthd/berth/problem"

// These types are the protocol between berth and the vSphere reader, which are released together. The reader reads one
// VSphereRequest from its standard input, as JSON. If it fails, it prints a VSphereError to its standard error.

// VSphereReader is the name of the helper process in berth-tools.
const VSphereReader = "berth-vsphere"

// Actions of a VSphereRequest.
const (
	// VSphereList prints the VSphereVM of each VM at the URL.
	VSphereList = "list"
	// VSphereShutdown shuts the guest down, and waits until the VM is off.
	VSphereShutdown = "shutdown"
	// VSphereExport writes the disks as stream-optimized VMDKs, in order, to the file descriptors from 3 on.
	VSphereExport = "export"
)

// VSphereRequest is a request to the vSphere reader.
type VSphereRequest struct {
	Action, URL, Thumbprint string
	// ID is VSphereVM.ID.
	ID string
	// Disks has the labels of all disks.
	Disks []string
}

// VSphereVM is a VM in an inventory.
type VSphereVM struct {
	// ID is the managed object ID, and Location the URL without a user.
	ID, Location string
	Running      bool
	VM           *VM
}

// VSphereError is a problem.Error.
type VSphereError struct {
	Kind           problem.Kind
	Reason, Remedy string
}
