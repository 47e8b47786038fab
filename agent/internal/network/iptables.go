package network

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"github.com/coreos/go-iptables/iptables"
)

// errUnreadable marks a failure to list the firewall's rules.
var errUnreadable = errors.New("cannot read the firewall")

// firewall is the iptables program of one IP version. Rules are read and changed with
// iptables-save and iptables-restore, because go-iptables runs one process per rule.
type firewall string

const (
	firewall4 firewall = "iptables"
	firewall6 firewall = "ip6tables"
)

// rule is an iptables rule, in the syntax of iptables-save.
type rule struct {
	Table string `json:"table"`
	Chain string `json:"chain"`
	Spec  string `json:"spec"`
	// First inserts the rule at the start of its chain. By default it is appended, but before a
	// catch-all rule.
	First bool `json:"first,omitempty"`
}

// option returns the first word after an option such as "-j", or "".
func (r rule) option(name string) string {
	_, rest, _ := strings.Cut(" "+r.Spec, " "+name+" ")
	value, _, _ := strings.Cut(rest, " ")
	return strings.Trim(value, `"`)
}

// chain names a chain in a table.
type chain struct{ table, name string }

func (r rule) in() chain     { return chain{r.Table, r.Chain} }
func (r rule) target() chain { return chain{r.Table, r.option("-j")} }

func (c chain) ofBerth() bool { return strings.HasPrefix(c.name, "BERTH-") }
func (c chain) ofCNI() bool   { return strings.HasPrefix(c.name, "CNI-") }

// ruleset is the content of a firewall.
type ruleset struct {
	chains map[chain]bool
	rules  []rule
}

func parseRuleset(text string) ruleset {
	s, table := ruleset{chains: map[chain]bool{}}, ""
	for line := range strings.Lines(text) {
		first, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch {
		case strings.HasPrefix(first, "*"):
			table = first[1:]
		case strings.HasPrefix(first, ":"):
			s.chains[chain{table, first[1:]}] = true
		case first == "-A":
			r := rule{Table: table}
			r.Chain, r.Spec, _ = strings.Cut(rest, " ")
			r.First = len(s.rules) == 0 || s.rules[len(s.rules)-1].in() != r.in()
			s.rules = append(s.rules, r)
		}
	}
	return s
}

// open returns the firewall's client. It fails if the program is missing or does not run.
func (f firewall) open() (*iptables.IPTables, error) {
	family := iptables.ProtocolIPv4
	if f == firewall6 {
		family = iptables.ProtocolIPv6
	}
	return iptables.New(iptables.IPFamily(family), iptables.Timeout(int(cniTimeout.Seconds())))
}

// removeChains deletes those of the chains that exist in s. No rule may jump to them.
func (f firewall) removeChains(s ruleset, chains []chain) error {
	client, err := f.open()
	if err != nil {
		return err
	}
	for _, c := range chains {
		if s.chains[c] {
			err = errors.Join(err, client.ClearAndDeleteChain(c.table, c.name))
		}
	}
	return err
}

// run runs the program with a suffix, in the calling thread's network namespace.
func (f firewall) run(suffix, input string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), cniTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, string(f)+suffix, args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s%s: %w: %s", f, suffix, err, strings.Join(strings.Fields(stderr.String()), " "))
	}
	return string(out), nil
}

func (f firewall) read() (ruleset, error) {
	text, err := f.run("-save", "")
	if err != nil {
		return ruleset{}, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return parseRuleset(text), nil
}

// change is a set of changes to a firewall. Each table changes atomically.
type change struct{ remove, add []rule }

// apply makes a change to the firewall, whose content is s. It creates the chains that are missing.
func (f firewall) apply(s ruleset, c change) error {
	var tables []string
	lines := map[string][]string{}
	emit := func(table, line string) {
		if lines[table] == nil {
			tables = append(tables, table)
		}
		lines[table] = append(lines[table], line)
	}
	created := map[chain]bool{}
	for _, r := range c.add {
		for _, needed := range []chain{r.in(), r.target()} {
			if (needed.ofBerth() || needed.ofCNI()) && !s.chains[needed] && !created[needed] {
				created[needed] = true
				emit(r.Table, ":"+needed.name+" - [0:0]")
			}
		}
	}
	for _, r := range c.remove {
		emit(r.Table, "-D "+r.Chain+" "+r.Spec)
	}
	catchAlls := s.catchAlls(c.remove)
	for _, r := range c.add {
		end := catchAlls[r.in()]
		switch {
		case r.First:
			emit(r.Table, "-I "+r.Chain+" "+r.Spec)
		case end > 0:
			emit(r.Table, fmt.Sprintf("-I %s %d %s", r.Chain, end, r.Spec))
		default:
			emit(r.Table, "-A "+r.Chain+" "+r.Spec)
		}
		if end > 0 {
			catchAlls[r.in()]++
		}
	}
	if len(tables) == 0 {
		return nil
	}
	var script strings.Builder
	for _, table := range tables {
		fmt.Fprintf(&script, "*%s\n%s\nCOMMIT\n", table, strings.Join(lines[table], "\n"))
	}
	_, err := f.run("-restore", script.String(), "--noflush", "--wait")
	return err
}

// tagDigits is the number of hexadecimal digits that end a rule's tag.
const tagDigits = 12

// sync makes want the only rules of an owner, and returns what it has changed. Without rules, the
// owner's chains are removed too. Each rule's comment is a tag with the owner and a hash, because
// iptables-save does not print a rule as it was written. Releases up to feature level 2 used the
// comment "berth", and those rules are replaced.
func (f firewall) sync(owner string, want []rule, chains ...chain) (change, error) {
	s, err := f.read()
	if err != nil {
		return change{}, err
	}
	prefix, tags, missing := "berth_"+owner+"_", make([]string, len(want)), map[string]bool{}
	for i, r := range want {
		sum := sha256.Sum256(fmt.Append(nil, r))
		tags[i] = fmt.Sprintf("%s%x", prefix, sum[:tagDigits/2])
		missing[tags[i]] = true
	}
	var c change
	closed := map[chain]bool{} // chains whose catch-all rule has been passed
	for _, r := range s.rules {
		switch tag := r.option("--comment"); {
		case r.isCatchAll():
			closed[r.in()] = true
		case missing[tag] && !closed[r.in()]:
			delete(missing, tag)
		case strings.HasPrefix(tag, prefix) && len(tag) == len(prefix)+tagDigits, tag == "berth" && (r.option("-i") == owner || r.option("-o") == owner):
			c.remove = append(c.remove, r)
		}
	}
	for i, r := range want {
		if missing[tags[i]] {
			delete(missing, tags[i])
			r.Spec = "-m comment --comment " + tags[i] + " " + r.Spec
			c.add = append(c.add, r)
		}
	}
	if err := f.apply(s, c); err != nil || len(want) > 0 || len(chains) == 0 {
		return c, err
	}
	return c, f.removeChains(s, chains)
}
