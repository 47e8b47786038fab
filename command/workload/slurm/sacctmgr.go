package slurm

import (
	"cmp"
	"context"
	"slices"
	"strings"
)

// accountQuery is the request of sacctmgr show.
type accountQuery struct {
	// entity is "users", "accounts", "associations", "clusters" or "qos".
	entity                  string
	users, accounts, format []string
	withAssociations        bool
}

var entityFormats = map[string]string{
	"users": "User,DefaultAccount", "accounts": "Account", "associations": "Cluster,Account,User,Partition,Share,QOS", "clusters": "Cluster", "qos": "QOS",
}

// abbreviates reports whether a word is a keyword or its start, in any case.
func abbreviates(word, keyword string, least int) bool {
	return len(word) >= least && strings.HasPrefix(keyword, strings.ToLower(word))
}

// parseAccountQuery parses the words of a query, such as "show assoc where user=alice format=account".
func parseAccountQuery(words []string) (q accountQuery, _ error) {
	if len(words) < 2 || !abbreviates(words[0], "show", 2) && !abbreviates(words[0], "list", 1) {
		return q, invalid("only show and list are supported; manage accounts with berth project")
	}
	for entity := range entityFormats {
		if abbreviates(words[1], entity, 3) {
			q.entity = entity
		}
	}
	if q.entity == "" {
		return q, invalid("cannot show %.40q: use user, account, association, cluster or qos", words[1])
	}
	for _, word := range words[2:] {
		if err := q.add(word); err != nil {
			return q, err
		}
	}
	return q, nil
}

func (q *accountQuery) add(word string) error {
	key, value, assigned := strings.Cut(word, "=")
	if !assigned && (strings.EqualFold(word, "where") || abbreviates(word, "withassociations", 5)) {
		q.withAssociations = q.withAssociations || !strings.EqualFold(word, "where")
		return nil
	}
	if !assigned {
		key, value = q.entity, word
	} else if abbreviates(key, "names", 1) {
		key = q.entity
	}
	switch {
	case abbreviates(key, "format", 1):
		q.format = append(q.format, split(value)...)
	case abbreviates(key, "users", 1):
		q.users = append(q.users, split(value)...)
	case abbreviates(key, "accounts", 2) || strings.EqualFold(key, "acct"):
		q.accounts = append(q.accounts, split(value)...)
	case abbreviates(key, "clusters", 2), key == "qos" && q.entity == "qos": // there is one cluster, and no QOS
	default:
		return invalid("the condition %.40q is not supported", word)
	}
	return nil
}

// lines returns the associations that a query prints, and its fields.
func (q *accountQuery) lines(all []association) ([]association, []string) {
	format := entityFormats[q.entity]
	switch {
	case q.entity == "qos":
		return nil, split(format) // the fields of an empty list do not matter
	case q.withAssociations && q.entity != "associations":
		format = entityFormats["associations"]
	case q.entity == "users" || q.entity == "clusters":
		all = all[:min(len(all), 1)]
	}
	return all, split(cmp.Or(strings.Join(q.format, ","), format))
}

func (c *invocation) sacctmgr(ctx context.Context, args []string) error {
	var style tableStyle
	var withAssociations bool
	words, err := c.parse(slices.Concat(style.options(), []option{flag("s,associations", &withAssociations)}, harmless("i,immediate r,readonly Q,quiet")), args, true)
	if err != nil {
		return err
	}
	q, err := parseAccountQuery(words)
	if err != nil {
		return err
	}
	q.withAssociations = q.withAssociations || withAssociations
	all, err := c.associations(ctx, q.users, q.accounts)
	if err != nil {
		return err
	}
	lines, names := q.lines(all)
	fields, err := selectFields(associationFields, names)
	if err == nil {
		writeTable(c.Out, style, fields, lines)
	}
	return err
}
