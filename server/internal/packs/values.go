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

// keepPlainHTTP returns the stored values of an installation of p with tls set, if it serves plain HTTP only by
// p's default. Later versions of the built-in packs default to TLS, and an upgrade must not lock out the clients.
func keepPlainHTTP(p *pack.Pack, stored map[string]string) map[string]string {
	if r, err := p.Describe(pack.Input{Stored: stored}); err != nil || r.Effective["tls"] != "false" {
		return stored
	}
	values := map[string]string{"tls": "false"}
	maps.Copy(values, stored)
	return values
}
