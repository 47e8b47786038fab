package resource

import (
	"regexp"
)

// Parts of expressions that match addresses.
const (
	HostPattern = `([A-Za-z0-9]([A-Za-z0-9.-]{0,251}[A-Za-z0-9])?|\[[0-9A-Fa-f:.]{2,45}\])`
	PortPattern = `(:[0-9]{1,5})?`
)

var (
	hostName = regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)
	// VariableName matches the path of a variable.
	VariableName = regexp.MustCompile(`^[\w.-]+(/[\w.-]+)*$`)
	// VMName matches the name of a VM. It leaves space for a disk's name in the name of a volume.
	VMName = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?$`)
)

var ServiceURL = regexp.MustCompile(`^https?://` + HostPattern + PortPattern + `(/[A-Za-z0-9._~-]{1,128})*/?$`)
