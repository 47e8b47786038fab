// Package convert translates Nomad job files and Compose files into Berth job specs in HCL.
//
// A reader turns the input into a tree of nodes, and the translation marks each node that it
// uses. Every node that remains unmarked is reported as a Note and as a comment in the output,
// so no setting is dropped silently. The package reads local files that the input names, and
// never uses the network. The Nomad translation follows Nomad's public documentation.
package convert

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Format is a kind of input file.
type Format string

// Supported formats. Their values are used in messages.
const (
	Nomad   Format = "Nomad job"
	Compose Format = "Compose file"
)

// DefaultMHzPerCore maps one MHz to one millicore.
const DefaultMHzPerCore = 1000

// Options configures Convert.
type Options struct {
	// Filename is used in errors and to detect the format.
	Filename string
	// Dir is the base of relative paths in the input. If it is empty, a Nomad job cannot read
	// files, and a Compose file uses the working directory but not its .env.
	Dir string
	// Variables sets Nomad's input variables, or overrides the environment of a Compose file.
	Variables map[string]string
	// VarFiles holds files of variables: HCL attributes for Nomad, or KEY=value lines for Compose.
	// Variables overrides them.
	VarFiles []jobspec.File
	// Environ holds KEY=value entries, for NOMAD_VAR_* and for Compose interpolation.
	Environ []string
	// Namespace is the namespace of a Compose application. The default is "default".
	Namespace string
	// MHzPerCore is the clock rate for converting Nomad's cpu setting to cores. The default is
	// DefaultMHzPerCore.
	MHzPerCore int
}

// Note describes a setting that was not converted, or that needs the user's attention.
type Note struct {
	// Line is the line in the input, or 0 if it is unknown.
	Line int
	// Path names the setting, such as group.web.task.app.vault.
	Path string
	Text string
}

// Result is a converted spec.
type Result struct {
	Spec  []byte
	Notes []Note
	// Job is the parsed Spec. If Job is nil, Invalid lists the errors to fix manually.
	Job     *berthv1.Job
	Invalid error
}

var (
	composeKey  = regexp.MustCompile(`(?m)^["']?(services|include)["']?\s*:`)
	jobBlock    = regexp.MustCompile(`(?m)^\s*job\s+\S.*\{`)
	nomadJSON   = regexp.MustCompile(`"TaskGroups"\s*:`)
	nomadSyntax = regexp.MustCompile(`(?m)^\s*(datacenters\s*=|(periodic|parameterized|ephemeral_disk|vault)\s*\{)|` +
		`^[^#\n]*(\bdriver\s*=\s*"(docker|podman|raw_exec|java)"|[^$\n]\$\{NOMAD_)`)
	nomadName = regexp.MustCompile(`(?i)\.nomad(\.hcl)?$`)
	bom       = []byte("\ufeff")
)

// Detect returns the format of a file that is recognizably not a Berth spec, or "".
func Detect(filename string, src []byte) Format {
	src = bytes.TrimPrefix(src, bom)
	converted := bytes.Contains(src, []byte(commentPrefix)) // the output is often saved under a Nomad file name
	switch isJob := jobBlock.Match(src); {
	case isJob && (nomadName.MatchString(filename) && !converted || nomadSyntax.Match(src)), !isJob && nomadJSON.Match(src):
		return Nomad
	case !isJob && composeKey.Match(src):
		return Compose
	}
	return ""
}

// Convert translates src. It returns an error if src cannot be read as a Nomad job or Compose file.
func Convert(ctx context.Context, src []byte, opts Options) (*Result, error) {
	src = bytes.ReplaceAll(bytes.TrimPrefix(src, bom), []byte("\r\n"), []byte("\n"))
	translate := convertNomad
	switch {
	case len(src) > jobspec.MaxSource:
		return nil, fmt.Errorf("the file is larger than %d MiB", jobspec.MaxSource>>20)
	case jobBlock.Match(src):
	case Detect("", src) == Compose:
		translate = convertCompose
	case nomadJSON.Match(src):
		return nil, errors.New("the JSON form of a Nomad job is not supported; convert the job's HCL source")
	default:
		return nil, errors.New(`the file is neither a Nomad job (job "name" { ... }) nor a Compose file (services:)`)
	}
	c := &converter{opts: opts, file: &block{}, required: map[string]string{}, noted: map[string]bool{}}
	if err := translate(ctx, c, src); err != nil {
		return nil, err
	}
	slices.SortStableFunc(c.notes, func(a, b Note) int { return cmp.Compare(a.Line, b.Line) })
	r := &Result{Spec: c.file.format(), Notes: c.notes}
	r.Job, r.Invalid = jobspec.Parse(r.Spec, jobspec.Options{Filename: "output", Format: jobspec.HCL, Variables: c.required})
	return r, nil
}

// converter holds the state that both translations share.
type converter struct {
	opts  Options
	file  *block
	notes []Note
	// required holds placeholder values for variables without a default, to validate the output.
	required map[string]string
	noted    map[string]bool
}

// note records a remark about n, and adds it to b as a comment.
func (c *converter) note(b *block, n *node, format string, args ...any) {
	text := printable(fmt.Sprintf(format, args...))
	c.notes = append(c.notes, Note{Line: n.line, Path: printable(n.path), Text: text})
	b.comments = append(b.comments, printable(n.name)+": "+text)
}

// noteOnce is like note, but skips a remark that was already made.
func (c *converter) noteOnce(b *block, n *node, format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !c.noted[text] {
		c.noted[text] = true
		c.note(b, n, "%s", text)
	}
}

// drop reports that n, with everything in it, is not converted.
func (c *converter) drop(b *block, n *node, format string, args ...any) {
	n.ignore()
	c.note(b, n, "not converted: "+format, args...)
}

// reportLeftovers reports every unused node below n.
func (c *converter) reportLeftovers(b *block, n *node) { c.reportUnused(b, n, "") }

// reportUnused implements reportLeftovers. prefix is the path of n relative to b.
func (c *converter) reportUnused(b *block, n *node, prefix string) {
	for _, child := range n.items() {
		switch {
		case child.used && child.kind == listNode:
			c.reportUnused(b, child, prefix)
		case child.used:
			c.reportUnused(b, child, prefix+child.name+".")
		default:
			reason := cmp.Or(alternatives[child.name], "Berth has no equivalent")
			if child.err != nil {
				reason = child.err.Error()
			}
			child.ignore()
			c.drop(b, &node{name: prefix + child.name, path: child.path, line: child.line}, "%s", reason)
		}
	}
}

// alternatives explains the settings that have no direct equivalent, by name.
var alternatives = map[string]string{
	"auth":         "store the login with berth var put, and set auth_variable",
	"connect":      "Berth has no service mesh; reach other services as NAME.NAMESPACE.berth",
	"devices":      "request GPUs and other devices with a device block in resources",
	"host_network": "ports are published on all of the node's addresses",
	"labels":       "containers have no labels; use meta, or the tags of a service",
	"logging":      "output is kept for berth alloc logs; see the logs block",
	"region":       "select the cluster with -addr instead",
	"vault":        "store secrets with berth var put, and read them in a template",
	"wait":         "see the template's splay",
	"weights":      "DNS answers are not weighted",
	"stdin_open":   "use berth alloc exec for an interactive session",
	"tty":          "use berth alloc exec for an interactive session",
}

var notPrintable = regexp.MustCompile(`[\p{C}\p{Zl}\p{Zp}]+`)

// printable makes text safe for a one-line comment and for a terminal.
func printable(text string) string {
	text = variableMark.ReplaceAllString(strings.ToValidUTF8(text, "?"), "$${var.$1}")
	return notPrintable.ReplaceAllString(text, " ")
}

var (
	notInName  = regexp.MustCompile(`[^A-Za-z0-9._-]+`)
	notInLabel = regexp.MustCompile(`[^a-z0-9-]+`)
	notInEnv   = regexp.MustCompile(`[^A-Z0-9]`)
)

const maxName = 63

// validName returns the closest valid name of a job, group, task, port or volume.
func validName(name string, limit int) string {
	name = strings.TrimLeft(notInName.ReplaceAllString(name, "-"), "._-")
	return cmp.Or(strings.TrimRight(name[:min(len(name), limit)], "._-"), "unnamed")
}

// dnsLabel returns the closest valid service name.
func dnsLabel(name string) string {
	return validName(notInLabel.ReplaceAllString(strings.ToLower(name), "-"), maxName)
}

// envName returns a port or meta key as it appears in BERTH_ variables.
func envName(name string) string { return notInEnv.ReplaceAllString(strings.ToUpper(name), "_") }

// nameSet generates unique names.
type nameSet map[string]int

func (s nameSet) add(name string) string {
	for base := name; s[name] > 0; {
		s[base]++
		name = fmt.Sprintf("%s-%d", validName(base, maxName-8), s[base])
	}
	s[name]++
	return name
}
