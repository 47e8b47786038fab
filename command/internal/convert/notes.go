package convert

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
)

// Kind classifies a note. Its value ends the note in the output.
type Kind string

// Kinds of notes.
const (
	// Differs means that the converted job behaves differently from the original.
	Differs Kind = "differs"
	// Step means that the job behaves the same once the user has done what the note says.
	Step Kind = "step"
	// Info needs no action.
	Info Kind = "info"
)

// Note describes a setting that was not converted, or that needs the user's attention.
type Note struct {
	// File is the input file, or "" for the first.
	File string
	// Line is the line in the input, or 0 if it is unknown.
	Line int
	// Path names the setting, such as group.web.task.app.vault.
	Path string
	Text string
	Kind Kind
}

// remark records a note about n, and adds it to b as a comment.
func (c *converter) remark(kind Kind, b *block, n *node, format string, args ...any) {
	text := printable(fmt.Sprintf(format, args...))
	c.notes = append(c.notes, Note{File: n.file, Line: n.line, Path: printable(n.path), Text: text, Kind: kind})
	b.comments = append(b.comments, fmt.Sprintf("%s: %s [%s]", printable(n.name), text, kind))
}

// once is like remark, but skips a note that was already made.
func (c *converter) once(kind Kind, b *block, n *node, format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !c.noted[text] {
		c.noted[text] = true
		c.remark(kind, b, n, "%s", text)
	}
}

// note records a difference in behaviour.
func (c *converter) note(b *block, n *node, format string, args ...any) {
	c.remark(Differs, b, n, format, args...)
}

// omit reports that n, with everything in it, is not converted. It does nothing if n is absent.
func (c *converter) omit(kind Kind, b *block, n *node, format string, args ...any) {
	if n != nil {
		n.ignore()
		c.remark(kind, b, n, "not converted: "+format, args...)
	}
}

// drop omits a setting that affects behaviour.
func (c *converter) drop(b *block, n *node, format string, args ...any) {
	c.omit(Differs, b, n, format, args...)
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
		case child.err == nil && offByDefault[child.name] && child.text() == "false":
			child.used = true
		default:
			a := cmp.Or(alternatives[child.name], alternative{Differs, "Berth has no equivalent"})
			if child.err != nil && n.name == "meta" && strings.Contains(child.err.Error(), `"uuidv4"`) {
				a = alternative{Step, "to replace the instances although the spec is unchanged, run berth job restart"}
			} else if child.err != nil {
				a = alternative{Differs, child.err.Error()}
			}
			child.ignore()
			c.omit(a.kind, b, &node{name: prefix + child.name, path: child.path, line: child.line}, "%s", a.text)
		}
	}
}

// offByDefault holds the switches without an equivalent, for which false needs no note.
var offByDefault = map[string]bool{
	"all_at_once": true, "auth_soft_fail": true, "disabled": true, "enable_tag_override": true, "error_on_missing_key": true,
	"oom_kill_disable": true, "per_alloc": true, "render_templates": true, "chown": true,
}

type alternative struct {
	kind Kind
	text string
}

// alternatives explains the settings that have no direct equivalent, by name.
var alternatives = map[string]alternative{
	"action":                  {Info, "run the command with berth alloc exec"},
	"auth_soft_fail":          {Info, "the node's registry login is used only where one exists"},
	"connect":                 {Differs, "Berth has no service mesh; reach other services as NAME.NAMESPACE.berth"},
	"develop":                 {Info, "only docker compose watch uses it"},
	"all_at_once":             {Info, "it affects only how Nomad's scheduler retries a plan"},
	"annotations":             {Info, "containers have no annotations"},
	"consul":                  {Info, "services and keys are in Berth, so the task needs no Consul token"},
	"cpu_count":               {Info, "only Windows containers use it"},
	"cpu_percent":             {Info, "only Windows containers use it"},
	"cpuset":                  {Step, "to give the task CPUs of its own, set cores in resources"},
	"cpuset_cpus":             {Step, "to give the task CPUs of its own, set cores in resources"},
	"enable_tag_override":     {Info, "only the job sets a service's tags"},
	"failures_before_warning": {Info, "checks have no warning state"},
	"isolation":               {Info, "only Windows containers use it"},
	"mem_swappiness":          {Info, "tasks do not swap"},
	"memory_swappiness":       {Info, "tasks do not swap"},
	"notes":                   {Info, "checks have no description"},
	"selinux_label":           {Info, "containers have no SELinux labels"},
	"endpoint_mode":           {Info, "only Swarm uses it"},
	"image_pull_timeout":      {Info, "a pull may take any time while it makes progress"},
	"labels":                  {Info, "containers, volumes and networks have no labels"},
	"mbits":                   {Info, "Nomad ignores it too"},
	"per_alloc":               {Step, `set access = "shared", and subpath = "${BERTH_ALLOC_INDEX}" in each volume_mount`},
	"placement":               {Info, "only Swarm uses it; add constraint blocks to select nodes"},
	"region":                  {Info, "select the cluster with -addr instead"},
	"render_templates":        {Info, "templates always follow their inputs"},
	"rollback_config":         {Info, "only Swarm uses it; see the update block"},
	"ui":                      {Info, "the console shows no descriptions or links"},
	"update_config":           {Info, "only Swarm uses it; see the update block"},
	"vault":                   {Step, "store secrets with berth var put, and read them in a template; the task gets no Vault token"},
	"vault_grace":             {Info, "Nomad ignores it too"},
	"wait":                    {Info, "changes are batched for a second plus the template's splay"},
	"weights":                 {Differs, "DNS answers are not weighted"},
}

var notPrintable = regexp.MustCompile(`[\p{C}\p{Zl}\p{Zp}]+`)

// printable makes text safe for a one-line comment and for a terminal.
func printable(text string) string {
	text = variableMark.ReplaceAllString(strings.ToValidUTF8(text, "?"), "$${var.$1}")
	return notPrintable.ReplaceAllString(text, " ")
}
