package jobspec

import (
	"net/url"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// artifactSourcePattern matches the artifact sources that agents support. Interpolated sources are
// checked on the node.
var artifactSourcePattern = resource.Pattern(`^((git::)?(https?://|file:///)|.*\$\{)`)

// checksumLengths maps hash names to their number of hexadecimal digits.
var checksumLengths = map[string]int{"md5": 32, "sha1": 40, "sha256": 64, "sha512": 128}

func (c *checker) artifact(a *berthv1.Artifact, path string) {
	c.insideTaskDir(a.GetDestination(), "destination", path+".destination")
	switch s := a.GetSource(); {
	case s == "" || isInterpolated(s):
	case !artifactSourcePattern.MatchString(s):
		c.add(path+".source", "use http://, https://, file:/// or git::https://", "unsupported artifact source %q", syntax.Clip(s))
	default:
		c.artifactOptions(a, path)
	}
	if a.GetChecksum() == "" || strings.HasPrefix(a.GetChecksum(), "file:") || isInterpolated(a.GetChecksum()) {
		return
	}
	kind, sum, ok := strings.Cut(a.GetChecksum(), ":")
	hex := strings.Trim(strings.ToLower(sum), "0123456789abcdef") == ""
	if !ok || checksumLengths[kind] != len(sum) || !hex {
		c.add(path+".checksum", `use "md5:", "sha1:", "sha256:" or "sha512:" followed by the hexadecimal digest, or "file:" followed by the URL of a checksum list`,
			"invalid checksum %q", syntax.Clip(a.GetChecksum()))
	}
}

// artifactOptions rejects the combinations of source and options that every agent rejects.
func (c *checker) artifactOptions(a *berthv1.Artifact, path string) {
	source, git := strings.CutPrefix(a.GetSource(), "git::")
	switch u, err := url.Parse(source); {
	case err != nil:
	case u.Query().Has("checksum"):
		c.add(path+".source", "move it to the artifact's checksum field", "the source URL contains a checksum")
	case !git && (u.Path == "" || strings.HasSuffix(u.Path, "/") && !strings.Contains(u.Path, "//")):
		c.add(path+".source", "name a file; download a directory as an archive or with git", "the source URL has no file name")
	}
	if git && a.GetChecksum() != "" {
		c.add(path+".checksum", "set options.ref to a full commit ID", "a git repository cannot have a checksum")
	}
	if git && a.GetMode() == "file" {
		c.add(path+".mode", `remove mode, or set mode = "dir"`, "a git repository is not a file")
	}
	for _, key := range sortedKeys(a.GetOptions()) {
		switch at := path + ".options[" + key + "]"; {
		case git && (key == "ref" || key == "depth"), !git && key == "archive":
		case key == "checksum":
			c.add(at, "move it to the artifact's checksum field", "checksum is not an option")
		default:
			c.add(at, "git sources support the options ref and depth; other sources support the option archive", "unknown artifact option %q", syntax.Clip(key))
		}
	}
}
