package jobspec

import (
	"bytes"
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/jobspec/internal/syntax"
	"github.com/berthd/berth/jobspec/internal/tree"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MaxDocuments is the number of objects that one ParseDocuments call accepts.
const MaxDocuments = 5000

// DocumentKind is a kind of object that a file may declare. The kind "job" is implied.
type DocumentKind struct {
	Name string
	// Spec is an empty message of the kind.
	Spec proto.Message
	// Namespaced kinds accept the attribute "namespace".
	Namespaced bool
}

// Document is one declared object.
type Document struct {
	// Namespace is empty unless the file sets it.
	Kind, Namespace, Name string
	// Spec is a *berthv1.Job or the kind's message, without defaults.
	Spec proto.Message

	file       string
	positions  positions
	emptyLists []string
}

// Place returns "file:line:col" of a field, or of the nearest block that encloses it.
func (d *Document) Place(field string) string {
	pos := d.positions.find(field)
	return (&Diagnostic{File: d.file, Line: pos.Line, Col: pos.Col}).Place()
}

// File returns the name of the file that declares the object.
func (d *Document) File() string { return d.file }

// EmptyLists returns the fields of a resource that the file sets to an empty list, such as
// "ingress[0].from". In Spec, they are unset.
func (d *Document) EmptyLists() []string { return d.emptyLists }

// ParseDocuments parses files that declare jobs and other objects. In HCL, an object is a block
// KIND "NAME". In JSON and YAML, it is at KIND.NAME, where a list holds objects of the same name in
// several namespaces. A job spec is a valid file too.
//
// Each file declares its own variables, and a value is refused only if no file declares it. If
// opts.Dir is set, file() reads relative to each file. The error is an *Errors.
func ParseDocuments(files []File, opts Options, kinds []DocumentKind) (docs []*Document, _ error) {
	opts.elsewhere = map[string]bool{}
	for _, f := range files {
		names, _ := VariableNames(f.Data, f.Name) // parse reports errors
		for _, name := range names {
			opts.elsewhere[name] = true
		}
	}
	all := &Errors{}
	for _, f := range files {
		if opts.Filename = f.Name; opts.Dir != "" {
			opts.Dir = filepath.Dir(f.Name)
		}
		p := &documentParser{src: f.Data, opts: opts, kinds: kinds, found: &syntax.Findings{}, docs: docs}
		p.parse()
		if e, ok := errorsOf(p.found, f.Name, p.src).(*Errors); ok { //nolint:errorlint // err never wraps
			all.Diagnostics, all.More = append(all.Diagnostics, e.Diagnostics...), all.More+e.More
		}
		docs = p.docs
	}
	for _, name := range sortedKeys(opts.Variables) {
		if !opts.elsewhere[name] && len(all.Diagnostics) == 0 { // no file is in HCL
			all.Diagnostics = append(all.Diagnostics, Diagnostic{File: "-var", Summary: fmt.Sprintf("no file declares the variable %q", name)})
		}
	}
	if n := len(all.Diagnostics); n > 0 {
		all.Diagnostics, all.More = all.Diagnostics[:min(n, MaxDiagnostics)], all.More+max(0, n-MaxDiagnostics)
		return nil, all
	}
	return docs, nil
}

// documentParser parses one file.
type documentParser struct {
	src   []byte
	opts  Options
	kinds []DocumentKind
	found *syntax.Findings
	docs  []*Document
}

func (p *documentParser) kindNames() []string {
	names := []string{"job"}
	for _, k := range p.kinds {
		names = append(names, k.Name)
	}
	return names
}

// yamlSeparator matches the marker that starts or ends a YAML document. Content may follow on its line.
var yamlSeparator = regexp.MustCompile(`(?m)^(---|\.\.\.)([ \t]|\r?$)`)

// yamlContent matches text with more than comments and directives.
var yamlContent = regexp.MustCompile(`(?m)^[ \t]*[^#%\s]`)

func (p *documentParser) parse() {
	var ok bool
	if p.src, ok = syntax.Text(p.src, "spec", p.found); !ok {
		return
	}
	switch cmp.Or(p.opts.Format, detectSyntax(p.opts.Filename, p.src)) {
	case JSON:
		p.object(syntax.ReadJSON(p.src, p.found))
	case YAML:
		line := 0
		for i, text := range yamlSeparator.Split(string(p.src), -1) {
			if i > 0 {
				text = "    " + text // in place of the marker, to keep the columns
			}
			if yamlContent.MatchString(text) {
				found := &syntax.Findings{}
				root := syntax.ReadYAML([]byte(text), found)
				for _, f := range found.List {
					p.found.Add(tree.Pos{Line: f.Pos.Line + line, Col: f.Pos.Col}, f.Path, f.Hint, "%s", f.Summary)
				}
				p.object(root.ShiftLines(line))
			}
			line += bytes.Count([]byte(text), []byte("\n"))
		}
	default:
		r, blocks := syntax.ReadBlocks(p.src, p.opts.forReader(), p.found, p.kindNames())
		for _, b := range blocks {
			for _, m := range r.Expand(b) {
				p.add(m)
			}
		}
	}
}

// object adds the objects of a JSON or YAML document, which may be nil.
func (p *documentParser) object(root *tree.Node) {
	if root == nil {
		return
	}
	isJob := func(n *tree.Node) bool {
		return n.Get("name") != nil && n.Get("name").Value.Kind == tree.String
	}
	if root.Kind != tree.Object || isJob(root) || len(root.Members) == 1 && root.Members[0].Name == "job" && isJob(root.Members[0].Value) {
		if job := unwrap(root, p.found); job != nil {
			p.add(job)
		}
		return
	}
	for _, kind := range root.Members {
		if !slices.Contains(p.kindNames(), kind.Name) {
			p.found.Add(kind.Pos, "", syntax.DidYouMean(kind.Name, p.kindNames()), "unknown kind %q", kind.Name)
			continue
		}
		if kind.Value.Kind != tree.Object {
			p.found.Add(kind.Pos, "", "", "%s must be an object whose keys are names, not %s", kind.Name, kind.Value.Kind)
		}
		for _, named := range kind.Value.Members {
			bodies := []*tree.Node{named.Value}
			if named.Value.Kind == tree.List {
				bodies = named.Value.Items
			}
			for _, body := range bodies {
				p.add(&tree.Member{Name: kind.Name, Pos: named.Pos, Labels: []tree.Label{{Text: named.Name, Pos: named.Pos}}, Value: body})
			}
		}
	}
}

// add decodes and validates one object.
func (p *documentParser) add(m *tree.Member) {
	if len(p.docs) == MaxDocuments {
		p.found.Add(m.Pos, "", "apply them in several parts", "more than %d objects", MaxDocuments)
		return
	}
	d := newDecoder(m.Block)
	d.found = p.found
	doc := &Document{Kind: m.Name, file: p.opts.Filename, positions: d.positions}
	if m.Name != "job" {
		m = withComputedLabel(m, "name")
	}
	switch {
	case m.Block && m.Value.Kind == tree.Invalid: // its label has no value
		return
	case m.Value.Kind != tree.Null && !d.isObject(m.Value, "", m.Name):
		return
	case m.Name == "job":
		job := &berthv1.Job{}
		if d.job(job, m); m.Block {
			rewriteScriptVariables(job, "$${")
		}
		d.check(job)
		doc.Namespace, doc.Name, doc.Spec = job.GetNamespace(), job.GetName(), job
	case len(m.Labels) != 1:
		d.fail(m.Pos, "", fmt.Sprintf(`use %s "name" { ... }`, m.Name), "%s needs its name as its only label", m.Name)
		return
	default:
		d.document(doc, m, p.kinds[slices.Index(p.kindNames(), m.Name)-1])
	}
	p.docs = append(p.docs, doc)
}

// document decodes an object other than a job.
func (d *decoder) document(doc *Document, m *tree.Member, kind DocumentKind) {
	d.positions[""], d.positions["name"] = m.Pos, m.Labels[0].Pos
	doc.Name, doc.Spec = m.Labels[0].Text, kind.Spec.ProtoReflect().New().Interface()
	body := *m.Value
	if ns := body.Get("namespace"); ns != nil && kind.Namespaced {
		if ns.Value.Kind != tree.String && ns.Value.Kind != tree.Invalid {
			d.fail(ns.Pos, "namespace", "", "namespace must be a string, not %s", ns.Value.Kind)
		}
		doc.Namespace, d.positions["namespace"] = ns.Value.Text, ns.Pos
		body.Members = slices.DeleteFunc(slices.Clone(body.Members), func(other *tree.Member) bool { return other == ns })
	}
	where := fmt.Sprintf("%s %q", m.Name, doc.Name)
	d.message(doc.Spec.ProtoReflect(), &body, "", where)
	if sidecar, ok := doc.Spec.(*berthv1.Sidecar); ok && m.Block {
		rewriteScriptVariables(jobOf(sidecar.GetTasks()), "$${")
	}
	d.report(ValidateMessage(doc.Spec, where))
	doc.emptyLists = d.emptyLists
}
