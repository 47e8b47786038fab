package jobspec

import (
	"path"
	"slices"
	"strings"

	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// identityTarget is the location of a task's identity token, in the format of templateTarget.
const identityTarget = "BERTH_SECRETS_DIR/identity.jwt"

// dirVariables maps the mount points of a task's directories to their environment variables.
var dirVariables = map[string]string{"secrets": "BERTH_SECRETS_DIR", "local": "BERTH_TASK_DIR", "alloc": "BERTH_ALLOC_DIR"}

// templateTarget returns the file that a template writes, in the form "BERTH_TASK_DIR/name".
func templateTarget(t *berthv1.Template) string {
	dir, name := t.Target()
	return dir + "/" + name
}

// intendedDestination returns the destination that the author of "secrets/x" or "/secrets/x"
// probably meant, or "".
func intendedDestination(destination string) string {
	first, rest, ok := strings.Cut(strings.TrimPrefix(path.Clean(destination), "/"), "/")
	if !ok || dirVariables[first] == "" {
		return ""
	}
	return "${" + dirVariables[first] + "}/" + rest
}

func (c *checker) destination(t *berthv1.Template, at string) {
	d := t.GetDestination()
	_, name := t.Target()
	switch intended := intendedDestination(d); {
	case path.IsAbs(d) && intended != "":
		c.add(at, `use "`+syntax.Clip(intended)+`"`, "destination %q is an absolute path", syntax.Clip(d))
	case name != d && path.Clean(name) == ".":
		c.add(at, "add a file name", "destination %q is a directory", syntax.Clip(d))
	default:
		c.insideTaskDir(name, "destination", at)
	}
}

func (c *checker) identity(t *berthv1.Task, at string) {
	id := t.GetIdentity()
	if id == nil {
		return
	}
	if ttl := id.GetTtl(); ttl != nil && (ttl.AsDuration() < berthv1.MinIdentityTTL || ttl.AsDuration() > berthv1.MaxIdentityTTL) {
		c.add(at+".ttl", "use 10s to 24h", "ttl %s is out of range", ttl.AsDuration())
	}
	if len(id.GetAudience()) == 0 && !id.GetX509() {
		c.add(at+".audience", "set audience for a JWT, or x509 = true", "the identity block requests nothing")
	}
	for _, x := range t.GetTemplates() {
		if dir, name := x.Target(); id.GetX509() && dir == "BERTH_SECRETS_DIR" && slices.Contains([]string{"svid.pem", "bundle.pem", "spiffe.sock"}, path.Clean(name)) {
			c.add(at, "choose another destination", "a template would overwrite the identity's %s", path.Clean(name))
		}
	}
	if slices.Contains(id.GetAudience(), "") {
		c.add(at+".audience", "name the service that verifies the token", "audience contains an empty string")
	}
	// Another audience could present the token to Berth.
	if id.GetScrape() != "" && !slices.Equal(id.GetAudience(), []string{berthv1.ScrapeAudience}) {
		c.add(at+".audience", `set audience = ["berth"]`, "an identity that scrapes cannot have another audience")
	}
	if slices.ContainsFunc(t.GetTemplates(), func(x *berthv1.Template) bool { return path.Clean(templateTarget(x)) == identityTarget }) {
		c.add(at, "choose another destination", "a template would overwrite the token in identity.jwt")
	}
}

func secretWarnings(t *berthv1.Task, where string, warn func(string, ...any)) {
	for _, x := range t.GetTemplates() {
		d := x.GetDestination()
		if _, name := x.Target(); strings.Contains(name, "${") {
			warn("%s: template destination %q is not interpolated, except for a leading ${BERTH_SECRETS_DIR}, ${BERTH_TASK_DIR} or ${BERTH_ALLOC_DIR}", where, syntax.Clip(d))
		} else if intended := intendedDestination(d); intended != "" && !path.IsAbs(d) {
			d = syntax.Clip(path.Clean(d))
			warn("%s: template destination %q resolves to /local/%s, which is on disk; for /%s, use %q", where, d, d, d, syntax.Clip(intended))
		}
	}
	if t.GetIdentity() != nil && driverRules[t.GetDriver()].noTaskDirs {
		warn("%s: identity has no effect: a %s task cannot read its secrets directory", where, t.GetDriver())
	}
}
