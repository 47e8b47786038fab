package imagepolicy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/internal/image/imagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/cosign"
	"github.com/berthd/berth/server/internal/image/sbom"
)

const (
	verdictTTL  = time.Minute
	maxVerdicts = 4096
)

// verdictKey includes the namespace and the credentials, because they decide what can be read.
type verdictKey struct {
	policy                  string
	revision                uint64
	namespace, authVariable string
	repository, digest      string
}

// verdictCache remembers when images last satisfied policies.
type verdictCache struct {
	mu     sync.Mutex
	passed map[verdictKey]time.Time
}

func (c *verdictCache) has(key verdictKey) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	at, ok := c.passed[key]
	return ok && time.Since(at) < verdictTTL
}

func (c *verdictCache) set(key verdictKey, passed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.passed == nil || len(c.passed) >= maxVerdicts {
		c.passed = map[verdictKey]time.Time{}
	}
	if delete(c.passed, key); passed {
		c.passed[key] = time.Now()
	}
}

// verifyCached checks the signatures and attestations of a digest.
func (c *Checker) verifyCached(ctx context.Context, view *state.View, p policy, s subject, name imageName, cached bool) []*berthv1.ImageViolation {
	key := verdictKey{p.name, p.revision, s.namespace, s.authVariable, name.repository, name.digest}
	if !imagekind.VerifiesImages(p.ImagePolicy) || cached && c.verdicts.has(key) {
		return nil
	}
	e := newEvidence(p, name)
	repo, err := c.open(view, s)
	if err == nil {
		err = cosign.Walk(ctx, repo, name.digest, e.kinds(), e.add)
	}
	if err != nil {
		return []*berthv1.ImageViolation{p.unreadable(ctx, ruleReference, e.image, err)}
	}
	violations := e.violations(time.Now())
	c.verdicts.set(key, len(violations) == 0)
	return violations
}

// evidence collects what an image's attachments prove to one policy.
type evidence struct {
	policy
	name  imageName
	image string // for messages
	keys  map[string]imagekind.ImageKey

	// untrusted and foreign are the kinds that had an attachment without an accepted signature, or with
	// an accepted signature for another image.
	untrusted, foreign cosign.Kind
	signers            map[string]bool
	hasSBOM            bool
	sbomErr            error
	// report is the latest scan. It has the findings of all reports with that time.
	report    *sbom.Report
	reportErr error
}

func newEvidence(p policy, name imageName) *evidence {
	e := &evidence{policy: p, name: name, image: name.repository, keys: map[string]imagekind.ImageKey{}, signers: map[string]bool{}}
	if name.tag != "" {
		e.image += ":" + name.tag
	}
	e.image += "@" + name.digest
	for _, k := range p.GetKeys() {
		e.keys[k.GetName()], _ = imagekind.ParseImageKey(k.GetPublicKey()) // a nil key verifies nothing
	}
	return e
}

func (e *evidence) kinds() (kinds cosign.Kind) {
	if e.GetSignature() != nil {
		kinds |= cosign.Signature
	}
	if e.GetSbom() != nil {
		kinds |= cosign.SBOM
	}
	if e.GetVulnerabilities() != nil {
		kinds |= cosign.Vulnerabilities
	}
	return kinds
}

// accepted returns the names of the keys that may sign a kind of attachment.
func (e *evidence) accepted(kind cosign.Kind) []string {
	names := e.GetSignature().GetKeys()
	switch kind {
	case cosign.SBOM:
		names = e.GetSbom().GetKeys()
	case cosign.Vulnerabilities:
		names = e.GetVulnerabilities().GetKeys()
	}
	if len(names) == 0 {
		return slices.Sorted(maps.Keys(e.keys))
	}
	return slices.Clone(names)
}

func (e *evidence) add(a *cosign.Attachment) {
	signers := slices.DeleteFunc(e.accepted(a.Kind), func(name string) bool { return !a.SignedBy(e.keys[name]) })
	switch {
	case len(signers) == 0:
		e.untrusted |= a.Kind
	case a.Foreign:
		e.foreign |= a.Kind
	case a.Kind == cosign.Signature:
		for _, name := range signers {
			e.signers[name] = true
		}
	case a.Kind == cosign.SBOM && !e.hasSBOM:
		_, e.sbomErr = sbom.Packages(a.Content)
		e.hasSBOM = e.sbomErr == nil
	case a.Kind == cosign.Vulnerabilities:
		switch r, err := sbom.ParseReport(a.Content); {
		case e.report == nil || r.Time.After(e.report.Time):
			e.report, e.reportErr = &r, err
		case r.Time.Equal(e.report.Time):
			e.report.Findings, e.reportErr = append(e.report.Findings, r.Findings...), cmp.Or(e.reportErr, err)
		}
	}
}

func (e *evidence) violations(now time.Time) (violations []*berthv1.ImageViolation) {
	add := func(v *berthv1.ImageViolation) { violations = append(violations, v) }
	const sign = "sign it with cosign sign --key"
	switch needed := max(int(e.GetSignature().GetThreshold()), 1); {
	case e.GetSignature() == nil || len(e.signers) >= needed:
	case len(e.signers) == 0:
		add(e.missing(cosign.Signature, ruleSignature, "signature", sign))
	default:
		add(e.violation(ruleSignature, sign, "image %s needs signatures by %d of the keys %s, but only %s signed it",
			e.image, needed, strings.Join(e.accepted(cosign.Signature), ", "), strings.Join(slices.Sorted(maps.Keys(e.signers)), ", ")))
	}
	const attestSBOM = "attach one with cosign attest --type spdxjson or --type cyclonedx"
	switch {
	case e.GetSbom() == nil || e.hasSBOM:
	case e.sbomErr != nil:
		add(e.violation(ruleSBOM, attestSBOM, "image %s: %s", e.image, e.sbomErr))
	default:
		add(e.missing(cosign.SBOM, ruleSBOM, "SBOM attestation", attestSBOM))
	}
	if e.GetVulnerabilities() != nil {
		if v := e.checkReport(now); v != nil {
			add(v)
		}
	}
	return violations
}

// missing explains why no attachment of a kind was accepted.
func (e *evidence) missing(kind cosign.Kind, rule, noun, remedy string) *berthv1.ImageViolation {
	switch {
	case e.foreign&kind != 0:
		return e.violation(rule, remedy, "the %s attached to image %s is for another image", noun, e.image)
	case e.untrusted&kind != 0:
		return e.violation(rule, remedy, "no %s of image %s is from an accepted key (%s)", noun, e.image, strings.Join(e.accepted(kind), ", "))
	}
	return e.violation(rule, remedy, "image %s has no %s", e.image, noun)
}

// maxFindingsShown limits the vulnerabilities that a violation names.
const maxFindingsShown = 5

func (e *evidence) checkReport(now time.Time) *berthv1.ImageViolation {
	const scan = "scan it, and attach the report with cosign attest --type vuln"
	rule := e.GetVulnerabilities()
	switch {
	case e.report == nil:
		return e.missing(cosign.Vulnerabilities, ruleVulnerabilities, "vulnerability report", scan)
	case e.reportErr != nil:
		return e.violation(ruleVulnerabilities, scan, "image %s: %s", e.image, e.reportErr)
	case rule.GetMaxAge() != nil && now.Sub(e.report.Time) > rule.GetMaxAge().AsDuration():
		return e.violation(ruleVulnerabilities, scan, "the latest scan of image %s (%s) is older than %s", e.image, e.report.Time.UTC().Format(time.RFC3339), rule.GetMaxAge().AsDuration())
	}
	below, seen := cmp.Or(rule.GetBelow(), "high"), map[string]bool{}
	var found []string
	for _, f := range e.report.Findings {
		rank, severity := sbom.Rank(f.Severity), strings.ToLower(f.Severity)
		if rank < 0 {
			rank, severity = sbom.Rank(cmp.Or(rule.GetUnrated(), "high")), "unrated"
		}
		if rank < sbom.Rank(below) || seen[f.IDs[0]] {
			continue
		}
		expiry := e.exceptedUntil(f)
		if now.Before(expiry) {
			continue
		}
		if seen[f.IDs[0]] = true; !expiry.IsZero() {
			severity += "; its exception expired at " + expiry.UTC().Format(time.RFC3339)
		}
		found = append(found, fmt.Sprintf("%.80s in %.80s (%s)", f.IDs[0], f.Package, severity))
	}
	if len(found) == 0 {
		return nil
	}
	if more := len(found) - maxFindingsShown; more > 0 {
		found = append(found[:maxFindingsShown], fmt.Sprintf("and %d more", more))
	}
	return e.violation(ruleVulnerabilities, "update the packages, or ask an operator for an exception",
		"image %s has vulnerabilities of severity %s or above: %s", e.image, below, strings.Join(found, ", "))
}

// exceptedUntil returns when the last exception for a finding expires, or the zero time.
func (e *evidence) exceptedUntil(f sbom.Finding) (until time.Time) {
	for _, x := range e.GetVulnerabilities().GetExceptions() {
		if slices.ContainsFunc(f.IDs, func(id string) bool { return strings.EqualFold(id, x.GetId()) }) && e.name.under(x.GetImages()) {
			if at := imagekind.ExceptionExpiry(x); at.After(until) {
				until = at
			}
		}
	}
	return until
}
