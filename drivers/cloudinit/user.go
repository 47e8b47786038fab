package cloudinit

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/berthd/berth/problem"
)

var (
	userName = regexp.MustCompile(`^[a-z_][a-z0-9_-]{0,31}$`)
	// A hash of crypt(3) ("$6$..."), or what locks the password.
	passwordHash = regexp.MustCompile(`^(\$[0-9a-z]+\$[!-9;-~]+|[!*]+)$`)
)

func (u *User) check(field string) error {
	switch {
	case !userName.MatchString(u.Name):
		return problem.New(problem.Invalid, field+".name", "%q is no name of a user", u.Name)
	case u.PasswordHash != "" && !passwordHash.MatchString(u.PasswordHash):
		return problem.New(problem.Invalid, field+".password_hash", "is no hash as in /etc/shadow").
			WithRemedy("make one with: openssl passwd -6")
	case u.Shell != "" && !strings.HasPrefix(u.Shell, "/"):
		return problem.New(problem.Invalid, field+".shell", "%q is no absolute path", u.Shell)
	}
	for _, g := range u.Groups {
		if !userName.MatchString(g) {
			return problem.New(problem.Invalid, field+".groups", "%q is no name of a group", g)
		}
	}
	return checkKeys(field+".ssh_keys", u.SSHKeys)
}

// checkKeys wants one key a text, as in authorized_keys.
func checkKeys(field string, keys []string) error {
	for i, k := range keys {
		if strings.ContainsAny(k, "\n\r") || len(strings.Fields(k)) < 2 {
			return problem.New(problem.Invalid, fmt.Sprintf("%s[%d]", field, i), "is no public key on one line").
				WithRemedy(`it looks like "ssh-ed25519 AAAA... name"`)
		}
	}
	return nil
}

// config returns the user's entry in a cloud-config.
func (u *User) config() map[string]any {
	m := map[string]any{"name": u.Name, "lock_passwd": u.PasswordHash == ""}
	if len(u.Groups) > 0 {
		m["groups"] = u.Groups
	}
	if u.Sudo {
		m["sudo"] = "ALL=(ALL) NOPASSWD:ALL"
	}
	if u.Shell != "" {
		m["shell"] = u.Shell
	}
	if u.PasswordHash != "" {
		m["passwd"] = u.PasswordHash
	}
	if len(u.SSHKeys) > 0 {
		m["ssh_authorized_keys"] = u.SSHKeys
	}
	return m
}
