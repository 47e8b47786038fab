package guest

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
)

// sshPackages are Dropbear, the SFTP server that scp needs, and their libraries other than those of agentPackages.
var sshPackages = []string{"dropbear-bin", "libcrypt1", "libgmp10", "libtomcrypt1", "libtommath1", "openssh-sftp-server", "zlib1g"}

//go:embed sshd.sh
var sshdScript []byte

// chpasswdScript stands in for the program that the guest agent sets passwords with, which busybox lacks.
const chpasswdScript = `#!/bin/sh
IFS=: read -r user password
grep -q "^$user:" /etc/passwd || exit 1
sed -i "s|^$user:[^:]*|$user:$(echo "$password" | mkpasswd -m sha512 -P 0)|" /etc/passwd
`

// SSHCommands returns the commands that make a guest from WithSSH reachable.
func SSHCommands() []string { return []string{"net", "sshd", "agent"} }

// WithSSH returns the guest with qemu-guest-agent and an SSH server, which the command "sshd" starts. See sshd.sh for
// its accounts and host key.
func (g *Guest) WithSSH(ctx context.Context) (*Guest, error) {
	name := fmt.Sprintf("ssh-%.4x", sha256.Sum256(fmt.Append(nil, sshPackages, sshdScript, chpasswdScript)))
	return g.extend(ctx, name, slices.Concat(agentPackages, sshPackages), func(a *archive, packages string, found map[string]bool) error {
		a.dir("usr")
		a.dir("usr/lib")
		a.file("bin/sshd", 0o755, sshdScript)
		a.file("bin/chpasswd", 0o755, []byte(chpasswdScript))
		add := func(name, path string) error { return a.program(name, filepath.Join(packages, path), packages, found) }
		return errors.Join(addAgent(a, packages, found), add("bin/dropbear", "usr/sbin/dropbear"), add("bin/dropbearkey", "usr/bin/dropbearkey"),
			add("usr/lib/sftp-server", "usr/lib/openssh/sftp-server"))
	})
}
