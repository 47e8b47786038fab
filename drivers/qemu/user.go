package qemu

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers/internal/grant"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/internal/workload/userns"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// QEMU and swtpm start as root, open their files, and switch to the VM's user before the guest runs. That user owns
// no disk, so the IDs can differ at each launch, and nothing needs a change of owner on shared storage.

// hostUser is the identity of a VM's processes. The zero value is root.
type hostUser struct {
	UID uint32 `json:"uid"`
	GID uint32 `json:"gid"`
}

func (u hostUser) isRoot() bool { return u.UID == 0 }

// key names what the VM has in directories that the whole host shares.
func (s stateDir) key() string { return fmt.Sprintf("vm-%.12x", sha256.Sum256([]byte(s))) }

// claimUser returns the user for a VM's next launch. releaseResources releases it.
func (d *Driver) claimUser(dir stateDir) (hostUser, error) {
	if why := d.userProblem(); why != "" {
		return hostUser{}, problem.New(problem.Unavailable, "", "%s", why)
	}
	if d.cfg.User != "" {
		return lookupUser(d.cfg.User)
	}
	id, err := userns.ClaimVMID(dir.key())
	if err != nil {
		return hostUser{}, unavailable("choosing the VM's user", err)
	}
	return hostUser{id, id}, nil
}

func lookupUser(name string) (hostUser, error) {
	account, err := user.Lookup(name)
	if err != nil {
		return hostUser{}, err
	}
	uid, uidErr := strconv.ParseUint(account.Uid, 10, 32)
	gid, gidErr := strconv.ParseUint(account.Gid, 10, 32)
	return hostUser{uint32(uid), uint32(gid)}, errors.Join(uidErr, gidErr)
}

// keepsRoot reports whether the operator lets VMs run as root.
func (d *Driver) keepsRoot() bool {
	if d.cfg.User == "" {
		return false
	}
	u, err := lookupUser(d.cfg.User)
	return err == nil && u.isRoot()
}

// userOf returns the user of a record's running QEMU. Earlier releases did not record it.
func userOf(r *record) hostUser {
	if r.User != nil {
		return *r.User
	}
	var st unix.Stat_t
	_ = unix.Stat("/proc/"+strconv.Itoa(r.PID), &st) // the supervisor notices an exit
	return hostUser{st.Uid, st.Gid}
}

// startedAsRoot is described at berthv1.VMHardware. The helpers of earlier releases always ran as root.
func (d *Driver) startedAsRoot(r *record) bool {
	if r.PID == 0 || r.User != nil || d.keepsRoot() {
		return false
	}
	return userOf(r).isRoot() || r.Config.GetTpm() || len(r.Machine.MountTags) > 0
}

// tryVMUser fails if a process cannot take the IDs of VMs, as when the agent runs in a container.
func tryVMUser() error {
	cmd := exec.Command("/bin/sh", "-c", ":")
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: userns.FirstVMID, Gid: userns.FirstVMID}}
	if err := cmd.Run(); errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EPERM) {
		return err
	}
	return nil // any other failure may pass, and QEMU would report it
}

// userProblem returns why no VM can get its user, with the remedy, or "".
func (d *Driver) userProblem() string {
	if d.cfg.User != "" {
		if _, err := lookupUser(d.cfg.User); err != nil {
			return fmt.Sprintf("agent.qemu.user is invalid (%v); create the user, or remove the setting", err)
		}
	} else if d.tryVMUser() != nil {
		return "the agent cannot use the user IDs of VMs, as in a container; name an existing user in agent.qemu.user"
	}
	return ""
}

// orRoot ends the remedy for something that a VM can do only as root.
const orRoot = `, or set agent.qemu.user = "root"`

// addUserProblems tells the servers what a host's VMs cannot do without root.
func (d *Driver) addUserProblems(v *berthv1.VMHost, h *machine.Host) {
	if v.UserProblem = d.userProblem(); d.keepsRoot() {
		return
	}
	if h.Virtiofsd != "" {
		v.MountProblem = mountProblem()
	}
	if grant.MaxMemlock() != unix.RLIM_INFINITY {
		v.PassthroughProblem = "QEMU could not lock a VM's memory for its devices; give the agent CAP_SYS_RESOURCE or LimitMEMLOCK=infinity" + orRoot
	}
}

// hideFiles keeps the users of other VMs out of a VM's directories, which earlier releases left searchable.
func hideFiles(dirs ...string) error {
	for _, dir := range dirs {
		if err := os.Chmod(dir, 0o700); err != nil && !errors.Is(err, os.ErrNotExist) {
			return unavailable("restricting the VM's directory", err)
		}
	}
	return nil
}
