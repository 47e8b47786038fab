// Package cloudinit builds cloud-init seed images for VMs and bare-metal machines, in the NoCloud
// (volume CIDATA) or ConfigDrive (volume config-2) format. The same input always produces the same
// bytes.
package cloudinit

// ReadyPort is the virtio-serial port on which the guest reports, on every boot, that cloud-init
// has finished: ReadyLine on success, or FailedLine if a stage had errors. The guest needs no
// agent or network for this.
const (
	ReadyPort  = "berth.ready"
	ReadyLine  = "ready"
	FailedLine = "failed"
)

// The data sources.
const (
	NoCloud     = "nocloud"
	ConfigDrive = "config-drive"
)

// Input is the content of a seed image.
type Input struct {
	// Datasource is NoCloud or ConfigDrive.
	Datasource string
	// InstanceID is the allocation ID. cloud-init reruns its first-boot setup when it changes.
	InstanceID string
	Hostname   string
	// UserData is a "#cloud-config", a script ("#!") or any other format that cloud-init accepts.
	// It is passed unchanged, with the settings below added.
	UserData string
	// NetworkConfig is version 2 or, with NoCloud, version 1. Empty selects cloud-init's default
	// (DHCP).
	NetworkConfig string
	VendorData    string
	Users         []User
	// SSHKeys are authorized for the image's default user.
	SSHKeys []string
	// Ready makes the guest report to ReadyPort.
	Ready bool
}

// User is a user for cloud-init to create.
type User struct {
	Name         string
	SSHKeys      []string
	Groups       []string
	Sudo         bool   // may become root without a password
	PasswordHash string // as in /etc/shadow; empty for no password
	Shell        string
}
