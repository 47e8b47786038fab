package haproxy

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

const (
	// Above maxDisabled servers or maxCommits certificates, a reload should free their memory. HAProxy 2.6 loses about
	// 20 KiB for each replaced certificate of a listener.
	maxDisabled, maxCommits = 256, 512
	// commitsVariable counts the certificates that a worker has loaded at runtime.
	commitsVariable = "proc.commits"
)

// syncer is one call of Sync. It runs no command after the first error.
type syncer struct {
	client   Client
	from, to *Config
	// commits is the value of commitsVariable, if this call has changed it.
	commits int
	err     error
}

// Sync makes the newest worker match a configuration with the same ID. from is the configuration that the worker
// has, or nil if that is unknown, as it is after an error. Sync reports whether the worker holds enough unused
// memory to need a reload. Servers are never deleted: HAProxy 2.6 may still refer to a deleted one.
func (c Client) Sync(ctx context.Context, from, to *Config) (reload bool, err error) {
	if from == nil {
		from = &Config{}
	}
	stats, err := c.Stats(ctx, 0)
	s := &syncer{client: c, from: from, to: to, err: err}
	// Everything that a route needs exists before a map selects it, and is removed afterwards.
	s.variables(ctx, false)
	s.files(ctx, to.certificateLists, s.certificateList)
	s.files(ctx, to.keyPairs, s.keyPair)
	s.enableServers(ctx, stats)
	s.disableServers(ctx, s.reusedPools(), stats)
	s.files(ctx, to.addressSets, s.addressSet)
	if s.files(ctx, to.maps, s.patternMap) && s.err == nil {
		stats, s.err = c.Stats(ctx, 0) // the queues of retired slots no longer grow
	}
	s.variables(ctx, true)
	disabled := s.disableServers(ctx, to.pools, stats)
	return disabled > maxDisabled || s.commits > maxCommits, s.err
}

func (s *syncer) ask(ctx context.Context, command string) (answer string) {
	if s.err == nil && len(command) >= s.to.bufferSize-2 {
		s.err = fmt.Errorf("a command of %d bytes exceeds HAProxy's buffer", len(command))
	}
	if s.err == nil {
		answer, s.err = s.client.ask(ctx, AdminSocket, command)
	}
	return answer
}

// run runs a command whose answer must contain want, or be empty if want is. It returns the text after want.
func (s *syncer) run(ctx context.Context, want, format string, args ...any) string {
	command := fmt.Sprintf(format, args...)
	answer := s.ask(ctx, command)
	_, rest, found := strings.Cut(answer, want)
	if s.err == nil && (!found || want == "" && answer != "") {
		command, _, _ = strings.Cut(command, "\n") // the payload may be a key
		s.err = fmt.Errorf("%.80s: %.200s", command, answer)
	}
	return rest
}

// files calls update for the files that have changed, and reports whether there was one.
func (s *syncer) files(ctx context.Context, names []string, update func(context.Context, string)) (changed bool) {
	for _, name := range names {
		if !bytes.Equal(s.from.Files[name], s.to.Files[name]) {
			update(ctx, name)
			changed = true
		}
	}
	return changed
}

// lines returns a file's lines without the empty ones, which would end a command's payload.
func (s *syncer) lines(name string) []string {
	return strings.FieldsFunc(string(s.to.Files[name]), func(r rune) bool { return r == '\n' || r == '\r' })
}

func (s *syncer) variables(ctx context.Context, late bool) {
	for _, v := range s.to.variables {
		if v.late == late && !slices.Contains(s.from.variables, v) {
			s.run(ctx, "", "experimental-mode on; set var %s %s", v.name, v.expression)
		}
	}
}

// patternMap replaces a map atomically.
func (s *syncer) patternMap(ctx context.Context, name string) {
	version := s.run(ctx, "New version created: ", "prepare map %s", name)
	for _, entry := range s.lines(name) {
		s.run(ctx, "", "add map @%s %s <<\n%s\n", version, name, entry)
	}
	s.run(ctx, "", "commit map @%s %s", version, name)
}

// addressSet changes single entries. In early releases of 2.6, an uncommitted version can hide a shorter prefix.
func (s *syncer) addressSet(ctx context.Context, name string) {
	var loaded []string
	for line := range strings.Lines(s.ask(ctx, "show acl "+name)) {
		_, source, _ := strings.Cut(strings.TrimSpace(line), " ")
		loaded = append(loaded, source)
	}
	for _, source := range without(s.lines(name), loaded) {
		s.run(ctx, "", "add acl %s %s", name, source)
	}
	for _, source := range without(loaded, s.lines(name)) {
		s.run(ctx, "", "del acl %s %s", name, source)
	}
}

func without(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return slices.Contains(others, s) })
}

// keyPair replaces a certificate and its key. Open connections keep the previous ones.
func (s *syncer) keyPair(ctx context.Context, name string) {
	s.run(ctx, "Transaction ", "set ssl cert %s <<\n%s\n", name, strings.Join(s.lines(name), "\n"))
	s.run(ctx, "Success!", "commit ssl cert %s", name)
	count := s.run(ctx, "value=<", "experimental-mode on; set var %s var(%[1]s,0),add(1); get var %[1]s", commitsVariable)
	s.commits, _ = strconv.Atoi(strings.TrimSuffix(count, ">"))
}

// certificateList adds certificates before it removes any, so that a host always has one.
func (s *syncer) certificateList(ctx context.Context, list string) {
	var loaded []string
	for line := range strings.Lines(s.run(ctx, defaultServerName, "show ssl crt-list %s", list)) {
		if fields := strings.Fields(line); len(fields) > 0 {
			loaded = append(loaded, fields[0])
		}
	}
	wanted := s.lines(list)[1:] // the default is a key pair
	for _, name := range without(wanted, loaded) {
		s.run(ctx, "New empty", "new ssl cert %s", name)
		s.keyPair(ctx, name)
		s.run(ctx, "Success!", "add ssl crt-list %s %s", list, name)
	}
	for _, name := range without(loaded, wanted) {
		s.run(ctx, "deleted in", "del ssl crt-list %s %s", list, name)
		s.run(ctx, "' deleted!", "del ssl cert %s", name)
	}
}

func (s *syncer) enableServers(ctx context.Context, stats map[Key]Stat) {
	for _, p := range s.to.pools {
		for _, server := range p.servers {
			stat, exists := stats[Key{p.backend, server.name}]
			if !exists {
				if s.run(ctx, "New server registered", "add server %s/%s", p.backend, server.arguments); server.checked {
					s.run(ctx, "", "enable health %s/%s", p.backend, server.name)
				}
			} else if stat.Weight != server.weight {
				s.run(ctx, "", "set server %s/%s weight %d", p.backend, server.name, server.weight)
			}
			if !stat.Enabled {
				s.run(ctx, "", "enable server %s/%s", p.backend, server.name)
			}
		}
	}
}

// reusedPools returns the pools that may still have the servers of a removed route.
func (s *syncer) reusedPools() []pool {
	return slices.DeleteFunc(slices.Clone(s.to.pools), func(p pool) bool {
		return p.retired || !slices.ContainsFunc(s.from.pools, func(old pool) bool { return old.retired && old.backend == p.backend })
	})
}

func (s *syncer) disableServers(ctx context.Context, pools []pool, stats map[Key]Stat) (disabled int) {
	managed, wanted := map[string]bool{}, map[Key]bool{}
	for _, p := range pools {
		row := Key{p.backend, BackendRow}
		managed[p.backend], wanted[row] = !p.retired || len(p.servers) > 0 || stats[row].Queued == 0, true
		for _, server := range p.servers {
			wanted[Key{p.backend, server.name}] = true
		}
	}
	for key, stat := range stats {
		if managed[key.Proxy] && !wanted[key] {
			if disabled++; stat.Enabled {
				s.run(ctx, "", "disable server %s/%s", key.Proxy, key.Server)
			}
		}
	}
	return disabled
}
