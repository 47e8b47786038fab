package packs

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// States of an installation. The first three are also the results of revisions.
const (
	stateDeployed    = "deployed"
	stateFailed      = "failed"
	stateInterrupted = "interrupted"
	stateChanging    = "changing"
	stateStopped     = "stopped"
	stateUninstalled = "uninstalled"
)

const (
	maxHistory = 10
	// partSize is the number of bytes in one archive. In base64 they fit in the spec of a resource.
	partSize = 33 << 10
	maxParts = 16
	// maxReason bounds a stored error, in bytes.
	maxReason = 500
	// saveTimeout limits the write that records the result of an interrupted operation.
	saveTimeout = 10 * time.Second
)

func (s *session) load(ctx context.Context) error {
	r, err := s.api.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: packkind.Pack.Name, Namespace: s.namespace, Name: s.name})
	if problem.Is(err, problem.NotFound) {
		return problem.New(problem.NotFound, "name", "no pack is installed as %.80q in namespace %q", s.name, s.namespace).
			WithRemedy("%s lists the installations", problem.Command("berth pack list"))
	}
	s.record, s.specRevision = packkind.Pack.Spec(r), r.GetSpecRevision()
	s.keptGroups = s.record.GetSecurityGroups()
	return err
}

func (s *session) save(ctx context.Context) error {
	revision, err := s.cfg.Write(ctx, packkind.Pack.Ref(s.namespace, s.name), s.record, &s.specRevision)
	if err == nil {
		s.specRevision = revision
	}
	return err
}

// begin records the start of an operation.
func (s *session) begin(ctx context.Context, operation string) error {
	s.record.State, s.record.Operation, s.record.Reason = stateChanging, operation, ""
	return s.save(ctx)
}

// finish records the result of an operation, even if ctx is cancelled, and returns err.
func (s *session) finish(ctx context.Context, err error, success string, revision *berthv1.PackRevision) error {
	s.record.State = outcome(ctx, err, success)
	if s.record.GetState() == stateFailed {
		p := problem.From(err)
		for len(p.Causes) > 0 {
			p = p.Causes[0]
		}
		s.record.Reason = strings.ToValidUTF8(p.Reason[:min(len(p.Reason), maxReason)], "")
	}
	if revision != nil {
		revision.Result, revision.Note = s.record.GetState(), cmp.Or(s.record.GetReason(), revision.GetNote())
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
	defer cancel()
	saveErr := s.save(ctx) // a failure is recorded too
	return cmp.Or(err, saveErr)
}

// latest returns the newest revision, or nil.
func latest(record *berthv1.InstalledPack) *berthv1.PackRevision {
	if history := record.GetHistory(); len(history) > 0 {
		return history[len(history)-1]
	}
	return nil
}

// lastDeployed returns the newest revision that has succeeded, or nil.
func lastDeployed(history []*berthv1.PackRevision) *berthv1.PackRevision {
	for _, r := range slices.Backward(history) {
		if r.GetResult() == stateDeployed {
			return r
		}
	}
	return nil
}

// addRevision appends a revision to the history. It drops the oldest ones, except the one that a
// rollback would return to.
func (s *session) addRevision(r *berthv1.PackRevision) {
	if previous := latest(s.record); previous != nil {
		previous.Result = cmp.Or(previous.GetResult(), stateInterrupted)
	}
	history := append(s.record.GetHistory(), r)
	if len(history) > maxHistory {
		i := slices.IndexFunc(history, func(old *berthv1.PackRevision) bool { return old != lastDeployed(history) })
		history = slices.Delete(history, i, i+1)
	}
	s.record.History = history
}

// split returns the archives that hold a revision's content.
func split(content *berthv1.PackContent) (parts []*berthv1.PackArchive, _ error) {
	data, err := proto.Marshal(content)
	if err != nil {
		return nil, err
	}
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, _ = w.Write(data) // a Buffer accepts every write
	_ = w.Close()
	if compressed.Len() > maxParts*partSize {
		return nil, problem.New(problem.Invalid, "", "the files and values have %d KiB when compressed; the limit is %d KiB", compressed.Len()>>10, maxParts*partSize>>10).
			WithRemedy("put large files in an image, or download them with an artifact block")
	}
	for part := range slices.Chunk(compressed.Bytes(), partSize) {
		parts = append(parts, &berthv1.PackArchive{Data: base64.StdEncoding.EncodeToString(part)})
	}
	return parts, nil
}

// content returns the files and values of a revision.
func (s *session) content(ctx context.Context, revision *berthv1.PackRevision) (*pack.Pack, *berthv1.PackContent, error) {
	content, err := packkind.PackContentOf(s.name, revision, func(name string) (*berthv1.Resource, error) {
		return s.archive(ctx, name)
	})
	if err != nil {
		return nil, nil, err
	}
	p, err := pack.New(content.GetFiles())
	return p, content, err
}

// rendered evaluates the latest revision.
func (s *session) rendered(ctx context.Context) (*pack.Rendered, error) {
	return s.renderRevision(ctx, latest(s.record))
}

func (s *session) renderRevision(ctx context.Context, revision *berthv1.PackRevision) (*pack.Rendered, error) {
	p, content, err := s.content(ctx, revision)
	if err != nil {
		return nil, err
	}
	return s.render(ctx, p, pack.Input{Name: s.name, Namespace: s.namespace, Image: content.GetImage(), Ports: s.record.GetPorts(), Stored: content.GetValues()})
}

// deleteArchives deletes the installation's archives that belong to none of the given revisions.
func (s *session) deleteArchives(ctx context.Context, keep []*berthv1.PackRevision) error {
	for r := range s.cfg.Store.View().Resources(packkind.PackArchive.Name, s.namespace) {
		var number, part uint32
		if _, err := fmt.Sscanf(strings.TrimPrefix(r.GetName(), s.name), "-%d-%d", &number, &part); err != nil || r.GetName() != packkind.PackArchiveName(s.name, number, part) {
			continue // another installation's
		}
		if !slices.ContainsFunc(keep, func(kept *berthv1.PackRevision) bool { return kept.GetNumber() == number && part < kept.GetParts() }) {
			if _, err := s.cfg.Write(ctx, r.Ref(), nil, nil); err != nil {
				return err
			}
		}
	}
	return nil
}
