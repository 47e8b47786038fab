package keyring

import (
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// ScrapeScope returns identity.scrape of a task, or "" if its allocation has terminated.
func ScrapeScope(view *state.View, name *berthv1.IdentityName) string {
	alloc := view.Alloc(name.GetAllocId())
	if alloc == nil || alloc.Terminal() {
		return ""
	}
	job := view.JobVersion(alloc.GetNamespace(), alloc.GetJob(), alloc.GetJobVersion())
	return identityOf(job.GroupNamed(alloc.GetGroup()), name.GetTask()).GetScrape()
}

// VerifyScraper returns the allocation and the scrape scope of an identity token. The scope comes
// from the state and not from the token, so access ends with the allocation.
func VerifyScraper(view *state.View, token string) (*berthv1.Alloc, string, error) {
	var c claims
	parsed, err := jwt.ParseSigned(token, []jose.SignatureAlgorithm{Algorithm})
	if err == nil {
		err = parsed.Claims(PublicKeys(view), &c)
	}
	if err == nil {
		err = c.Validate(jwt.Expected{AnyAudience: jwt.Audience{berthv1.ScrapeAudience}, Time: time.Now()})
	}
	if err != nil {
		return nil, "", problem.New(problem.Unauthenticated, "", "invalid workload identity: it has expired, or is for another cluster or audience").
			WithRemedy("read $BERTH_IDENTITY_FILE for each request")
	}
	scope := ScrapeScope(view, &berthv1.IdentityName{AllocId: c.AllocID, Task: c.Task})
	if scope == "" {
		return nil, "", problem.New(problem.Unauthenticated, "", "the workload identity belongs to no running task that may scrape").
			WithRemedy("set scrape in the task's identity block")
	}
	return view.Alloc(c.AllocID), scope, nil
}
