package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The token and policy tables can be watched but publish no events.
var (
	tokensByID     = newIndex(func(a, b *berthv1.Token) int { return cmp.Compare(a.GetId(), b.GetId()) })
	policiesByName = newIndex(func(a, b *berthv1.Policy) int { return cmp.Compare(a.GetName(), b.GetName()) })

	tokenSchema = &schema{
		table: TableTokens, topic: "token",
		revised:  revisedItem((*tables).Token),
		snapshot: recordsOf("token", tokensByID.all, (*Tx).PutToken),
	}
	policySchema = &schema{
		table: TablePolicies, topic: "policy",
		snapshot: recordsOf("policy", policiesByName.all, (*Tx).PutPolicy),
	}
)

// Token returns an API token, or nil.
func (t *tables) Token(id string) *berthv1.Token {
	return tokensByID.in(t).Get(&berthv1.Token{Id: id})
}

// Tokens iterates over API tokens in ID order, from start.
func (t *tables) Tokens(start string) iter.Seq[*berthv1.Token] {
	return from(tokensByID.in(t), &berthv1.Token{Id: start}, nil)
}

// PutToken stores an API token.
func (tx *Tx) PutToken(token *berthv1.Token) {
	before, replaced := tokensByID.in(tx.tables).Set(token)
	tx.recordChange(change{table: TableTokens, key: token.GetId(), after: token, before: orNil(before, replaced)})
}

// DeleteToken deletes an API token.
func (tx *Tx) DeleteToken(id string) {
	if before, ok := tokensByID.in(tx.tables).Delete(&berthv1.Token{Id: id}); ok {
		tx.recordChange(change{table: TableTokens, key: id, before: before})
	}
}

// Policy returns a custom policy, or nil.
func (t *tables) Policy(name string) *berthv1.Policy {
	return policiesByName.in(t).Get(&berthv1.Policy{Name: name})
}

// Policies iterates over the custom policies in name order.
func (t *tables) Policies() iter.Seq[*berthv1.Policy] { return policiesByName.all(t) }

// PutPolicy stores a custom policy.
func (tx *Tx) PutPolicy(p *berthv1.Policy) {
	before, replaced := policiesByName.in(tx.tables).Set(p)
	tx.recordChange(change{table: TablePolicies, key: p.GetName(), after: p, before: orNil(before, replaced)})
}

// DeletePolicy deletes a custom policy.
func (tx *Tx) DeletePolicy(name string) {
	if before, ok := policiesByName.in(tx.tables).Delete(&berthv1.Policy{Name: name}); ok {
		tx.recordChange(change{table: TablePolicies, key: name, before: before})
	}
}
