package haproxy

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/traffic/traffickind"
)

// runtimeState is the part of a configuration that Sync can change. Text and Files hold it too, for a new worker.
type runtimeState struct {
	variables []variable
	pools     []pool
	// These are names in Files.
	maps, addressSets, keyPairs, certificateLists []string
	// bufferSize also limits a command.
	bufferSize int
}

// variable is a process variable.
type variable struct {
	name, expression string
	// late marks a value that is set after the maps have changed.
	late bool
}

// pool holds the servers of a backend.
type pool struct {
	backend string
	servers []poolServer
	// retired keeps the former servers enabled while requests are queued for them.
	retired bool
}

type poolServer struct {
	name, arguments string
	weight          int
	checked         bool
}

func newConfig() *Config {
	return &Config{
		Files: map[string][]byte{}, Listeners: map[string]string{}, Inbound: map[string]string{}, Layouts: Layouts{},
		runtimeState: runtimeState{bufferSize: defaultBufferSize},
	}
}

func (r *renderer) setVariable(name, expression string) {
	r.config.variables = append(r.config.variables, variable{name: name, expression: expression})
}

// slotVariable returns the name of the next variable of the current slot.
func (r *renderer) slotVariable(expression string) string {
	r.slotValues++
	name := fmt.Sprintf("proc.value%d_%s", r.slotValues, r.slotName)
	if !slices.Contains(r.config.variables, variable{name: name, expression: expression}) {
		r.setVariable(name, expression)
		fmt.Fprintln(&r.revision, name, expression)
	}
	return name
}

// slotValue is like value, for text of the current slot that can change without a reload.
func (r *renderer) slotValue(text string) string {
	if r.value(text) == "" {
		return ""
	}
	return "%[var(" + r.slotVariable(fmt.Sprintf("bin(%X)", text)) + ")]"
}

func (r *renderer) pool(p pool) {
	r.config.pools = append(r.config.pools, p)
	for _, s := range p.servers {
		r.dynamic("server %s", s.arguments)
	}
}

// mutableFile adds a file to one of the lists in runtimeState, and returns its name.
func (r *renderer) mutableFile(list *[]string, name string, lines ...string) string {
	if !slices.Contains(*list, name) {
		*list, r.config.Files[name] = append(*list, name), []byte(strings.Join(lines, "\n")+"\n")
	}
	return name
}

// patternMap adds a map of "PATTERN RESULT" entries, and returns the converter that searches it. The last entry
// matches everything, so that a search never runs into a version that is being committed.
func (r *renderer) patternMap(name string, entries []string, otherwise string) string {
	for _, entry := range entries {
		if len(entry) > maxEntry {
			r.fail(fmt.Errorf("the conditions of a route of %s need %d bytes; the limit is %d", name, len(entry), maxEntry))
		}
	}
	return fmt.Sprintf("map_reg(%s,%s)", r.mutableFile(&r.config.maps, FilePrefix+name+".map", append(entries, "^ "+otherwise)...), otherwise)
}

// addressSet adds a file of addresses and CIDRs for an ACL, and returns its name.
func (r *renderer) addressSet(name string, sources []string) string {
	var lines []string
	for _, text := range sources {
		source, err := traffickind.ParseSource(text)
		r.fail(err)
		lines = append(lines, source.String())
	}
	slices.Sort(lines)
	return r.mutableFile(&r.config.addressSets, FilePrefix+name+".acl", slices.Compact(lines)...)
}

// keyPair adds a certificate and its key, and returns the name of their file.
func (r *renderer) keyPair(name, pem string) string {
	return r.mutableFile(&r.config.keyPairs, FilePrefix+name+".pem", pem)
}

// identify sets the configuration's ID and revision, and ends the global section.
func (r *renderer) identify() {
	c := r.config
	c.ID = fmt.Sprintf("%.8x", sha256.Sum256([]byte(r.static.String())))
	parts := []string{c.ID, r.revision.String()}
	for _, name := range slices.Concat(c.maps, c.addressSets, c.certificateLists, c.keyPairs) {
		if name != IdentityFile {
			parts = append(parts, string(c.Files[name]))
		}
	}
	c.Revision = digest(parts...)
	r.line("description %s", c.ID)
}
