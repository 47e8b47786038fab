package directory

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/slapdtest"
)

func configOf(s *slapdtest.Server) Config {
	return Config{
		URLs: []string{s.URL}, RootCAs: s.RootCAs, BindDN: slapdtest.ReaderDN, BindPassword: slapdtest.ReaderPassword,
		UserBase: slapdtest.People, GroupBase: slapdtest.Groups,
	}
}

func newClient(t *testing.T, c Config) *Client {
	t.Helper()
	client, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func TestAuthenticate(t *testing.T) {
	s := slapdtest.Start(t)
	alice := s.AddPerson("alice", "displayName: Alice A", "uidNumber: 1001", "gidNumber: 100", "employeeType: staff")
	s.AddPerson("bob")
	s.AddPerson("twin")
	s.Add("cn=other,"+slapdtest.People, "objectClass: inetOrgPerson", "cn: other", "sn: other", "uid: twin", "userPassword: twin-secret")
	s.Add("cn=sre,"+slapdtest.Groups, "objectClass: groupOfNames", "cn: sre", "member: "+alice)
	s.Add("cn=unix,"+slapdtest.Groups, "objectClass: posixGroup", "cn: unix", "gidNumber: 100", "memberUid: alice")
	const found, absent = "alice Alice A [sre unix] 1001", "no such user"
	for _, c := range []struct {
		name, password string
		change         func(*Config)
		want           string
	}{
		{"alice", "alice-secret", nil, found},
		{"alice", "alice-secret", func(c *Config) { c.URLs = []string{s.StartTLSURL} }, found},
		{"alice", "alice-secret", func(c *Config) { c.URLs = []string{strings.Replace(s.StartTLSURL, "ldap:", "ldaps:", 1), s.URL} }, found},
		{"alice", "alice-secret", func(c *Config) { c.UserFilter = "(employeeType=staff)" }, found},
		{"bob", "bob-secret", func(c *Config) { c.UserFilter = "(employeeType=staff)" }, absent},
		{"alice", "wrong", nil, absent},
		{"alice", "", nil, absent},
		{"al*", "alice-secret", nil, absent},
		{"carol", "carol-secret", nil, absent},

		// None of these shows that the user is gone.
		{"twin", "twin-secret", nil, "match (uid=twin)"},
		{"alice", "alice-secret", func(c *Config) { c.RootCAs = nil }, "certificate"},
		{"alice", "alice-secret", func(c *Config) { c.RootCAs, c.URLs = nil, []string{s.StartTLSURL} }, "certificate"},
		{"alice", "alice-secret", func(c *Config) { c.BindPassword = "old" }, "Invalid Credentials"},
		{"alice", "alice-secret", func(c *Config) { c.UserBase = "ou=typo," + c.UserBase }, "No Such Object"},
		{"alice", "alice-secret", func(c *Config) { c.GroupBase = "ou=typo," + c.GroupBase }, "No Such Object"},
	} {
		config := configOf(s)
		if c.change != nil {
			c.change(&config)
		}
		got := absent
		if e, err := newClient(t, config).Authenticate(t.Context(), Query{Name: c.name}, c.password); err != nil {
			got = err.Error()
		} else if e != nil {
			got = fmt.Sprint(e.Name, " ", e.DisplayName, " ", e.Groups, e.Unix.GetUid())
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s with %q: got %s, want %s", c.name, c.password, got, c.want)
		}
	}
}

// slapd stands in for Active Directory with its attributes. It lacks the rule for nested groups.
func TestActiveDirectoryAttributes(t *testing.T) {
	s := slapdtest.Start(t)
	config := configOf(s)
	config.ActiveDirectory = true
	client := newClient(t, config)
	for name, c := range map[string]struct {
		attribute string
		active    bool
	}{
		"normal":   {"userAccountControl: 512", true},
		"disabled": {"userAccountControl: 514", false},
		"never":    {"accountExpires: 9223372036854775807", true},
		"zero":     {"accountExpires: 0", true},
		"expired":  {"accountExpires: 125911584000000000", false}, // in 2000
		"host":     {"objectClass: computer", false},
	} {
		s.Add("cn="+name+","+slapdtest.People, "objectClass: user", "cn: "+name, "sn: x", "sAMAccountName: "+name, "objectGUID: \x00\xff(*\\"+name, "userPassword: secret", c.attribute)
		entry, err := client.Authenticate(t.Context(), Query{Name: name}, "secret")
		if err != nil || (entry != nil) != c.active {
			t.Fatalf("%s: got %v, %v", name, entry, err)
		}
		if entry == nil {
			continue
		}
		if again, err := client.Find(t.Context(), Query{ID: entry.ID}); again == nil || again.Name != name {
			t.Errorf("%s by ID %q: got %v, %v", name, entry.ID, again, err)
		}
	}
}

func TestActiveDirectoryGroups(t *testing.T) {
	s := slapdtest.Start(t)
	const alice = "cn=alice," + slapdtest.People
	user := []string{"objectClass: user", "cn: alice", "sn: x", "sAMAccountName: alice", "objectGUID: 1"}
	addGroup := func(name, base string, inToken bool, attributes ...string) {
		sid := "\x01\x05\x00\xff(*\\" + name
		s.Add("cn="+name+","+base, append(attributes, "objectClass: group", "cn: "+name, "objectSid: "+sid)...)
		if inToken {
			user = append(user, "tokenGroups: "+sid)
		}
	}
	addGroup("direct", slapdtest.Groups, true, "member: "+alice)
	addGroup("nested", slapdtest.Groups, true, "member: cn=direct,"+slapdtest.Groups)
	addGroup("distribution", slapdtest.Groups, false, "member: "+alice)
	addGroup("unrelated", slapdtest.Groups, false)
	addGroup("outside", slapdtest.People, true, "member: "+alice)
	for i := range sidsPerSearch {
		user = append(user, fmt.Sprint("tokenGroups: in another domain ", i))
	}
	addGroup("primary", slapdtest.Groups, true)
	s.Add(alice, user...)

	config := configOf(s)
	config.ActiveDirectory = true
	entry, err := newClient(t, config).Find(t.Context(), Query{Name: "alice"})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := slices.Sorted(slices.Values(entry.Groups)), []string{"direct", "distribution", "nested", "primary"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestInvalidConfig(t *testing.T) {
	for setting, change := range map[string]func(*Config){
		"urls":             func(c *Config) { c.URLs = []string{"https://ldap.invalid"} },
		"bind_dn":          func(c *Config) { c.BindPassword = "" },
		"user_base":        func(c *Config) { c.UserBase = "people" },
		"group_base":       func(c *Config) { c.GroupBase, c.Groups = "", map[string][]string{"sre": {"admin"}} },
		"user_filter":      func(c *Config) { c.UserFilter = "(employeeType=staff" },
		"recheck_interval": func(c *Config) { c.Recheck = 1 },
	} {
		config := configOf(&slapdtest.Server{URL: "ldaps://ldap.invalid"})
		change(&config)
		if _, err := New(config); err == nil || !strings.Contains(err.Error(), "auth.ldap."+setting) {
			t.Errorf("%s: got %v", setting, err)
		}
	}
}
