package directory

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-ldap/ldap/v3"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Entry is a user as the directory describes it.
type Entry struct {
	// ID is permanent: a renamed user keeps it, and a later user of the same name has another.
	ID                    string
	DN, Name, DisplayName string
	Groups, SSHKeys       []string
	// Unix is nil unless the entry has a uidNumber and a gidNumber.
	Unix *berthv1.UnixIdentity
}

// schema holds the differences between kinds of directories.
type schema struct {
	userClass, name, id string
	// binaryID is true if the ID attribute is not text. Entry.ID is then hexadecimal.
	binaryID bool
	// memberOf is the filter for a user's groups. Its arguments are the escaped DN and name.
	memberOf string
	// tokenGroups is true if users have that attribute, which is much faster than memberOf.
	tokenGroups bool
}

var (
	openLDAP = schema{
		userClass: "(|(objectClass=person)(objectClass=posixAccount))", name: "uid", id: "entryUUID",
		memberOf: "(|(member=%[1]s)(uniqueMember=%[1]s)(memberUid=%[2]s))",
	}
	activeDirectory = schema{
		userClass: "(objectClass=user)(!(objectClass=computer))", name: "sAMAccountName", id: "objectGUID", binaryID: true,
		memberOf:    "(&(objectClass=group)(member:1.2.840.113556.1.4.1941:=%[1]s))", // the rule follows nested groups
		tokenGroups: true,
	}
)

func (s schema) attributes() []string {
	return []string{
		s.name, s.id, "displayName", "cn", "uidNumber", "gidNumber", "homeDirectory", "unixHomeDirectory", "sshPublicKey",
		"userAccountControl", "accountExpires", "pwdAccountLockedTime", "nsAccountLock",
	}
}

// match returns the filter for the user of a query.
func (s schema) match(q Query) string {
	if q.ID == "" {
		return "(" + s.name + "=" + ldap.EscapeFilter(q.Name) + ")"
	}
	id := q.ID
	if raw, err := hex.DecodeString(id); s.binaryID && err == nil {
		id = string(raw)
	}
	return "(" + s.id + "=" + ldap.EscapeFilter(id) + ")"
}

// isNamed reports whether an entry has a name, ignoring only case. Servers also match other spellings, each of
// which would have its own limit of failed logins.
func (s schema) isNamed(e *ldap.Entry, name string) bool {
	name = strings.ToLower(name)
	for _, value := range e.GetEqualFoldAttributeValues(s.name) {
		if value = strings.ToLower(value); value == name {
			return true
		}
	}
	return false
}

// entry converts a search result, without its groups.
func (s schema) entry(e *ldap.Entry) (*Entry, error) {
	value := func(name string) string { return strings.ToValidUTF8(e.GetEqualFoldAttributeValue(name), "") }
	entry := &Entry{
		ID: value(s.id), DN: e.DN, Name: value(s.name), DisplayName: cmp.Or(value("displayName"), value("cn")),
		SSHKeys: e.GetEqualFoldAttributeValues("sshPublicKey"),
	}
	if s.binaryID {
		entry.ID = hex.EncodeToString(e.GetEqualFoldRawAttributeValue(s.id))
	}
	if entry.ID == "" || entry.Name == "" {
		return nil, fmt.Errorf("the search account cannot read %s and %s of %s", s.id, s.name, e.DN)
	}
	uid, uidErr := strconv.ParseUint(value("uidNumber"), 10, 32)
	gid, gidErr := strconv.ParseUint(value("gidNumber"), 10, 32)
	if uidErr == nil && gidErr == nil {
		entry.Unix = &berthv1.UnixIdentity{Uid: uint32(uid), Gid: uint32(gid), Home: cmp.Or(value("unixHomeDirectory"), value("homeDirectory")), FromDirectory: true}
	}
	return entry, nil
}

// isDisabled reports whether an administrator has disabled an account, or let it expire. A lockout
// after failed logins does not count, because a stranger can cause one.
func isDisabled(e *ldap.Entry, now time.Time) bool {
	const (
		accountDisable = 2               // flag of userAccountControl
		permanentLock  = "000001010000Z" // value of pwdAccountLockedTime
		// accountExpires counts 100 ns since 1601.
		ticksPerSecond = 10_000_000
		secondsTo1970  = 11_644_473_600
	)
	flags, _ := strconv.ParseInt(e.GetEqualFoldAttributeValue("userAccountControl"), 10, 64)
	expires, _ := strconv.ParseInt(e.GetEqualFoldAttributeValue("accountExpires"), 10, 64)
	return flags&accountDisable != 0 || expires > 0 && expires/ticksPerSecond-secondsTo1970 <= now.Unix() ||
		e.GetEqualFoldAttributeValue("pwdAccountLockedTime") == permanentLock || strings.EqualFold(e.GetEqualFoldAttributeValue("nsAccountLock"), "true")
}
