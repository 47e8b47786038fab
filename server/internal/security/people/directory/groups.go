package directory

import (
	"fmt"
	"slices"

	"github.com/go-ldap/ldap/v3"
)

// sidsPerSearch keeps a result below Active Directory's limit of 1,000 entries.
const sidsPerSearch = 200

var groupAttributes = []string{"cn", "gidNumber"}

// groups returns a user's groups below the group base.
func (s *Session) groups(user *Entry) ([]*ldap.Entry, error) {
	base, schema := s.client.config.GroupBase, s.client.schema
	memberOf := fmt.Sprintf(schema.memberOf, ldap.EscapeFilter(user.DN), ldap.EscapeFilter(user.Name))
	if !schema.tokenGroups {
		return s.search(base, memberOf, groupAttributes...)
	}
	sids, err := s.tokenGroups(user.DN)
	if err != nil {
		return nil, err
	}
	if len(sids) > 0 {
		return s.groupsBySID(user.DN, sids)
	}
	// Every user has a primary group, so the attribute is hidden from the search account.
	groups, err := s.search(base, memberOf, groupAttributes...)
	if err != nil {
		return nil, fmt.Errorf("%w; to avoid this slow search, allow the search account to read tokenGroups", err)
	}
	return groups, nil
}

// tokenGroups returns the SIDs of a user's security groups, including nested ones and the primary group.
// Active Directory computes the attribute only in a search for that single entry.
func (s *Session) tokenGroups(dn string) ([][]byte, error) {
	const attribute = "tokenGroups"
	result, err := s.conn.Search(ldap.NewSearchRequest(dn, ldap.ScopeBaseObject, ldap.NeverDerefAliases, 0, 0, false, "(objectClass=*)", []string{attribute}, nil))
	if err != nil {
		return nil, fmt.Errorf("reading %s of %s: %w", attribute, dn, err)
	}
	if len(result.Entries) == 0 {
		return nil, nil
	}
	return result.Entries[0].GetEqualFoldRawAttributeValues(attribute), nil
}

// groupsBySID returns the groups that have one of the SIDs, and those that list the user directly. The
// latter include distribution groups, which tokenGroups omits.
func (s *Session) groupsBySID(dn string, sids [][]byte) (groups []*ldap.Entry, _ error) {
	filters := []string{"(member=" + ldap.EscapeFilter(dn) + ")"}
	for batch := range slices.Chunk(sids, sidsPerSearch) {
		filter := "(|"
		for _, sid := range batch {
			filter += "(objectSid=" + ldap.EscapeFilter(string(sid)) + ")"
		}
		filters = append(filters, filter+")")
	}
	seen := map[string]bool{}
	for _, filter := range filters {
		found, err := s.search(s.client.config.GroupBase, "(&(objectClass=group)"+filter+")", groupAttributes...)
		if err != nil {
			return nil, err
		}
		for _, group := range found {
			if !seen[group.DN] {
				seen[group.DN], groups = true, append(groups, group)
			}
		}
	}
	return groups, nil
}
