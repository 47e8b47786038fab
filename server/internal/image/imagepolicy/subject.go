package imagepolicy

import (
	"errors"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/outbound"
	"github.com/berthd/berth/server/internal/core/state"
)

const containerDriver = "container"

// subject is the part of a task that policies apply to.
type subject struct {
	namespace, driver string
	// image and authVariable are set for containers.
	image, authVariable string
	// running is the digest that instances of an existing job report, or "".
	running string
	// byTenant is Job.by_tenant.
	byTenant bool
}

func subjectOf(job *berthv1.Job, t *berthv1.Task) subject {
	s := subject{namespace: job.GetNamespace(), driver: t.GetDriver(), byTenant: job.GetByTenant()}
	if config := t.GetConfig().GetFields(); s.driver == containerDriver {
		s.image, s.authVariable = config["image"].GetStringValue(), config["auth_variable"].GetStringValue()
	}
	return s
}

func subjectsOf(job *berthv1.Job, include func(*berthv1.Task) bool) (subjects []subject) {
	for _, g := range job.GetGroups() {
		for _, t := range g.GetTasks() {
			if include(t) {
				subjects = append(subjects, subjectOf(job, t))
			}
		}
	}
	return subjects
}

// imageName is a parsed image reference. It has either a tag or a digest.
type imageName struct{ repository, tag, digest string }

// parseImage parses an image as the container driver does. It fails for an image that only a node
// can identify.
func parseImage(image string) (name imageName, err error) {
	if strings.Contains(image, "${") {
		return name, errors.New("its name is interpolated on the node")
	}
	if transport, _, _ := strings.Cut(image, ":"); transport == "oci-archive" || transport == "docker-archive" {
		return name, errors.New("it is an archive on the node")
	}
	named, err := reference.ParseDockerRef(image)
	if err != nil {
		return name, err
	}
	name.repository = named.Name()
	if digested, ok := named.(reference.Digested); ok {
		name.digest = digested.Digest().String()
	} else if tagged, ok := named.(reference.Tagged); ok {
		name.tag = tagged.Tag()
	}
	return name, nil
}

// under reports whether the image is in one of the registries or repository prefixes. Prefixes end
// at a path component. An empty list matches every image.
func (n imageName) under(prefixes []string) bool {
	return len(prefixes) == 0 || slices.ContainsFunc(prefixes, func(prefix string) bool {
		return strings.HasPrefix(canonicalPath(n.repository), canonicalPath(prefix))
	})
}

// canonicalPath returns a repository with one spelling of its registry, and a final slash.
func canonicalPath(repository string) string {
	host, path, _ := strings.Cut(repository+"/", "/")
	switch host = strings.TrimSuffix(strings.ToLower(host), ":443"); host {
	case "index.docker.io", "registry-1.docker.io":
		host = "docker.io"
	}
	return host + "/" + path
}

// open returns a subject's repository with the task's credentials.
func (c *Checker) open(view *state.View, s subject) (ocirepo.Repository, error) {
	if stored, ok := berthv1.ParseStoreImage(s.image); ok && stored.Namespace != s.namespace {
		return nil, problem.New(problem.Denied, "", "the image belongs to another namespace")
	}
	o := ocirepo.Options{Guard: outbound.Policy(view, s.byTenant).Guard}
	if s.authVariable != "" {
		v, err := c.cfg.Decrypt(view, view.Variable(s.namespace, s.authVariable))
		if err != nil {
			return nil, err
		}
		o.Username, o.Password = v.GetItems()["username"], strings.TrimRight(v.GetItems()["password"], "\r\n")
		if o.Username == "" || o.Password == "" {
			return nil, problem.New(problem.NotFound, "", `variable %q does not exist, or lacks the item "username" or "password"`, s.authVariable).
				WithRemedy("create the variable that auth_variable names")
		}
	}
	repo, _, err := c.cfg.Open(s.image, o)
	return repo, err
}
