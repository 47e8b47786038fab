package directory

import (
	"crypto/x509"
	"net/url"
	"time"

	"github.com/go-ldap/ldap/v3"

	"github.com/berthd/berth/problem"
)

const defaultRecheck = 5 * time.Minute

// Config describes an LDAP directory and the permissions of its users.
type Config struct {
	// URLs are replicas, which are tried in order. An ldap URL uses StartTLS.
	URLs []string
	// RootCAs verify the servers. If nil, the host's root CAs are used.
	RootCAs *x509.CertPool
	// BindDN and BindPassword are the account that searches.
	BindDN, BindPassword string
	// ActiveDirectory selects its attributes and nested groups. The default is the schema of OpenLDAP.
	ActiveDirectory bool
	// UserBase and GroupBase are the subtrees to search. Without GroupBase, users have no groups.
	UserBase, GroupBase string
	// UserFilter, if set, limits who may log in.
	UserFilter string
	// Groups maps a group to its roles and policies.
	Groups map[string][]string
	// Recheck is the interval at which the leader looks up every known user again. The default is 5 minutes.
	Recheck time.Duration
}

func (c Config) check() error {
	if len(c.URLs) == 0 {
		return problem.New(problem.Invalid, "auth.ldap.urls", "the directory has no URL").WithRemedy(`set urls = ["ldaps://ldap.example.org"]`)
	}
	for _, address := range c.URLs {
		if u, err := url.Parse(address); err != nil || defaultPorts[u.Scheme] == "" || u.Hostname() == "" || u.User != nil || len(u.Path) > 1 {
			return problem.New(problem.Invalid, "auth.ldap.urls", "invalid directory URL").WithRemedy("use ldaps://HOST[:PORT], or ldap://HOST[:PORT] for StartTLS")
		}
	}
	_, userErr := ldap.ParseDN(c.UserBase)
	_, groupErr := ldap.ParseDN(c.GroupBase)
	_, filterErr := ldap.CompileFilter("(&(objectClass=*)" + c.UserFilter + ")")
	switch {
	case c.BindDN == "" || c.BindPassword == "":
		return problem.New(problem.Invalid, "auth.ldap.bind_dn", "an account for searches is required").WithRemedy("set bind_dn and bind_password_file")
	case c.UserBase == "" || userErr != nil:
		return problem.New(problem.Invalid, "auth.ldap.user_base", "invalid DN %q", c.UserBase).WithRemedy(`use a DN such as "ou=people,dc=example,dc=org"`)
	case groupErr != nil || c.GroupBase == "" && len(c.Groups) > 0:
		return problem.New(problem.Invalid, "auth.ldap.group_base", "invalid DN %q", c.GroupBase).WithRemedy(`use a DN such as "ou=groups,dc=example,dc=org"`)
	case filterErr != nil:
		return problem.New(problem.Invalid, "auth.ldap.user_filter", "invalid filter %q", c.UserFilter).WithRemedy(`use a filter such as "(employeeType=staff)"`)
	case c.Recheck < 0 || c.Recheck > 0 && c.Recheck < time.Second:
		return problem.New(problem.Invalid, "auth.ldap.recheck_interval", "invalid interval %s", c.Recheck).WithRemedy("use at least 1s")
	}
	return nil
}

var defaultPorts = map[string]string{"ldap": "389", "ldaps": "636"}
