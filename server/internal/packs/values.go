package packs

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/berthd/berth/internal/packs/pack"
)

// dropRefusedEntries removes the entries that a pack refuses from the maps in in.Stored, and returns them
// as "VARIABLE.KEY". A built-in pack starts to refuse an entry only if that has had no effect.
func dropRefusedEntries(p *pack.Pack, in pack.Input) (dropped []string) {
	if _, err := p.Describe(in); err == nil {
		return nil
	}
	accepts := func(name string, entries map[string]json.RawMessage) bool {
		trial := in
		text, _ := json.Marshal(entries) // they have been decoded
		trial.Stored = maps.Clone(in.Stored)
		trial.Stored[name] = string(text)
		_, err := p.Describe(trial)
		return err == nil
	}
	for _, name := range slices.Sorted(maps.Keys(in.Stored)) {
		var entries map[string]json.RawMessage
		if json.Unmarshal([]byte(in.Stored[name]), &entries) != nil || len(entries) == 0 || !accepts(name, map[string]json.RawMessage{}) {
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(entries)) {
			if !accepts(name, map[string]json.RawMessage{key: entries[key]}) {
				delete(entries, key)
				dropped = append(dropped, name+"."+key)
			}
		}
		text, _ := json.Marshal(entries)
		in.Stored[name] = string(text)
	}
	return dropped
}

// earlierDefaults are defaults that later versions of the built-in packs have changed. An upgrade
// keeps them, because TLS would lock out the clients, and the volumes stay in their pool.
var earlierDefaults = map[string]string{"tls": "false", "pool": `"local"`}

// keepEarlierDefaults returns the stored values of an installation of p, with the earlierDefaults that it uses.
func keepEarlierDefaults(p *pack.Pack, stored map[string]string) map[string]string {
	r, err := p.Describe(pack.Input{Stored: stored})
	if err != nil {
		return stored
	}
	values := maps.Clone(earlierDefaults)
	maps.DeleteFunc(values, func(name, value string) bool { return r.Effective[name] != value })
	maps.Copy(values, stored)
	return values
}
