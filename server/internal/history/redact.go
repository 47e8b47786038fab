package history

import (
	"bytes"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/workload/varuse"
)

const (
	// minSecret is the length below which a value would match too much ordinary text.
	minSecret = 6
	// maxSecretBytes bounds the work of redacting one job's output.
	maxSecretBytes = 1 << 20
	redacted       = "[redacted]"
)

// secrets are the lines of variables' values. Programs indent or prefix lines, so each is matched separately.
type secrets [][]byte

// secretsOf returns the values that the templates of a finished job may have read. It omits the namespace's other
// variables, so that a user who may not read them cannot confirm a guess by printing it.
func (s *Service) secretsOf(f *berthv1.FinishedJob) (all secrets, _ error) {
	id, _ := journal.ParseID(f.GetId())
	record, found, err := s.cfg.Journal.Get(journal.Specs, id)
	job := &berthv1.Job{}
	if err != nil || !found || proto.Unmarshal(record.Value, job) != nil {
		return nil, problem.New(problem.NotFound, "", "the job's spec is missing, so its secrets cannot be redacted")
	}
	var names []string
	for _, g := range job.GetGroups() {
		for _, t := range g.GetTasks() {
			reading := slices.DeleteFunc(t.GetTemplates(), func(t *berthv1.Template) bool { return !acl.MayReadVariables(t) })
			names = append(names, varuse.Of(&berthv1.Task{Templates: reading})...)
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	view, every, size := s.Store.View(), slices.Contains(names, varuse.Any), 0
	for stored := range view.Variables(f.GetNamespace(), "") {
		if berthv1.IsGeneratedVariable(stored.GetName()) || !every && !slices.Contains(names, stored.GetName()) {
			continue
		}
		v, err := s.Keyring.Decrypt(view, stored)
		if err != nil {
			return nil, problem.New(problem.Internal, "", "a variable cannot be decrypted, so its values cannot be redacted")
		}
		for _, value := range v.GetItems() {
			all, size = all.with(value), size+len(value)
		}
		if size > maxSecretBytes {
			return nil, problem.New(problem.Exhausted, "", "the job's templates can read more than %d MiB of variables, which is too much to redact", maxSecretBytes>>20)
		}
	}
	slices.SortFunc(all, bytes.Compare)
	return slices.CompactFunc(all, bytes.Equal), nil
}

func (all secrets) with(value string) secrets {
	for line := range strings.Lines(value) {
		if line = strings.TrimSpace(line); len(line) >= minSecret {
			all = append(all, []byte(line))
		}
	}
	return all
}

// redact replaces the secrets in the end of a stream, which may begin within one. Secrets may overlap. The
// result is valid UTF-8 of at most outputBytes.
func (all secrets) redact(data []byte) string {
	hidden, ones := make([]bool, len(data)), slices.Repeat([]bool{true}, len(data))
	for _, secret := range all {
		for from := 0; ; from++ {
			i := bytes.Index(data[from:], secret)
			if i < 0 {
				break
			}
			from += i
			copy(hidden[from:], ones[:len(secret)])
		}
		for n := min(len(secret)-1, len(data)); n >= minSecret; n-- {
			if data[0] == secret[len(secret)-n] && bytes.HasSuffix(secret, data[:n]) {
				copy(hidden, ones[:n])
				break
			}
		}
	}
	var text []byte
	for i, b := range data {
		if !hidden[i] {
			text = append(text, b)
		} else if i == 0 || !hidden[i-1] {
			text = append(text, redacted...)
		}
	}
	return strings.ToValidUTF8(string(text[max(0, len(text)-outputBytes):]), "?")
}
