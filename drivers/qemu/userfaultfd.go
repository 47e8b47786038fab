package qemu

import (
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// The target of a post-copy migration handles the kernel's page faults, which needs a privilege. QEMU 8.0 and later
// open userfaultfdDevice when post-copy is enabled, and keep it open.
const userfaultfdDevice = "/dev/userfaultfd"

const noPostCopy = "migrating without post-copy, which needs QEMU 8.0 and Linux 6.1 on this node, or the sysctl vm.unprivileged_userfaultfd = 1"

// userfaultfdLock is held while a VM's user owns userfaultfdDevice.
var userfaultfdLock sync.Mutex

// withUserfaultfd calls enable while the VM's QEMU, which has not run the guest yet, can open userfaultfdDevice.
func (t *task) withUserfaultfd(enable func() error) error {
	r, err := t.started()
	if err != nil {
		return err
	}
	userfaultfdLock.Lock()
	defer userfaultfdLock.Unlock()
	defer reclaimUserfaultfd(r.User)
	_ = os.Chown(userfaultfdDevice, int(userOf(r).UID), -1) // QEMU reports whether post-copy is possible
	return enable()
}

// reclaimUserfaultfd returns userfaultfdDevice to root if a user, which may be nil, owns it.
func reclaimUserfaultfd(user *hostUser) {
	var st unix.Stat_t
	if user != nil && !user.isRoot() && unix.Stat(userfaultfdDevice, &st) == nil && st.Uid == user.UID {
		_ = os.Chown(userfaultfdDevice, 0, -1) // the same call has succeeded before
	}
}
