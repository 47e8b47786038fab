package isolation

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

const (
	// socketBuffer holds a whole table, which the kernel takes as one message, and its acknowledgements.
	socketBuffer = 32 << 20
	// elementsPerMessage keeps the elements within the 64 KiB of a netlink attribute.
	elementsPerMessage = 256
)

// table is the desired content of an nftables table. Without chains, the table must not exist.
type table struct {
	Table  *nftables.Table
	Sets   []*set
	Chains []*chain
}

type set struct {
	Set      *nftables.Set
	Elements []nftables.SetElement
}

type chain struct {
	Chain *nftables.Chain
	Rules [][]expr.Any
}

// addChain adds a chain that only jumps reach.
func (t *table) addChain(name string) *chain {
	c := &chain{Chain: &nftables.Chain{Table: t.Table, Name: name}}
	t.Chains = append(t.Chains, c)
	return c
}

// addHook adds a base chain that accepts by default.
func (t *table) addHook(name string, hook *nftables.ChainHook, priority nftables.ChainPriority) *chain {
	c := t.addChain(name)
	c.Chain.Type, c.Chain.Hooknum, c.Chain.Priority = nftables.ChainTypeFilter, hook, &priority
	return c
}

// add adds a rule from matches and a verdict.
func (c *chain) add(parts ...[]expr.Any) { c.Rules = append(c.Rules, slices.Concat(parts...)) }

func dial() (*nftables.Conn, error) {
	enlarge := func(c *netlink.Conn) error {
		raw, err := c.SyscallConn()
		if err != nil {
			return err
		}
		return raw.Control(func(fd uintptr) {
			// These fail in a user namespace, where the default size suffices for small tables.
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, socketBuffer)
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, socketBuffer)
		})
	}
	c, err := nftables.New(nftables.AsLasting(), nftables.WithSockOptions(enlarge))
	if err != nil {
		return nil, fmt.Errorf("connecting to nftables: %w", err)
	}
	return c, nil
}

// sync replaces the kernel's table atomically, unless it is intact. It reports whether it wrote.
func (t *table) sync(c *nftables.Conn) (bool, error) {
	chains, err := c.ListChainsOfTableFamily(t.Table.Family)
	if err != nil {
		return false, fmt.Errorf("listing nftables chains: %w", err)
	}
	chains = slices.DeleteFunc(chains, func(c *nftables.Chain) bool { return c.Table.Name != t.Table.Name })
	if len(t.Chains) > 0 {
		if err := t.addVersion(); err != nil {
			return false, err
		}
	}
	if t.intact(c, chains) {
		return false, nil
	}
	c.AddTable(t.Table) // deleting a missing table would fail the transaction
	c.DelTable(t.Table)
	if len(t.Chains) > 0 {
		err = t.create(c)
	}
	if err = errors.Join(err, c.Flush()); err != nil {
		return false, fmt.Errorf("writing nftables table %s: %w", t.Table.Name, err)
	}
	return true, nil
}

// addVersion adds an empty chain whose name is a hash of the content, because the kernel does not
// return rules as they were written.
func (t *table) addVersion() error {
	content, err := json.Marshal(t)
	t.addChain(fmt.Sprintf("version-%.8x", sha256.Sum256(content)))
	return err
}

// intact reports whether the kernel has this version of the table, with all its rules and elements.
func (t *table) intact(c *nftables.Conn, existing []*nftables.Chain) bool {
	if !slices.EqualFunc(t.Chains, existing, func(want *chain, have *nftables.Chain) bool { return want.Chain.Name == have.Name }) {
		return false
	}
	for _, want := range t.Chains {
		if rules, err := c.GetRules(t.Table, want.Chain); err != nil || len(rules) != len(want.Rules) {
			return false
		}
	}
	for _, want := range t.Sets {
		if elements, err := c.GetSetElements(want.Set); err != nil || len(elements) != len(want.Elements) {
			return false
		}
	}
	return true
}

func (t *table) create(c *nftables.Conn) (err error) {
	c.AddTable(t.Table)
	for _, s := range t.Sets {
		err = errors.Join(err, c.AddSet(s.Set, nil))
		for elements := range slices.Chunk(s.Elements, elementsPerMessage) {
			err = errors.Join(err, c.SetAddElements(s.Set, elements))
		}
	}
	for _, ch := range t.Chains {
		c.AddChain(ch.Chain)
	}
	for _, ch := range t.Chains {
		for _, rule := range ch.Rules {
			c.AddRule(&nftables.Rule{Table: t.Table, Chain: ch.Chain, Exprs: rule})
		}
	}
	return err
}
