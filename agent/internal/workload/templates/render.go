package templates

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/taskfile"
	"github.com/berthd/berth/agent/internal/workload/template"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/workload/placeholder"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// output is the result of rendering all templates of a task.
type output struct {
	files []file
	env   map[string]string
	// missing lists the inputs that do not exist. awaited lists the missing inputs and the inputs
	// that the servers have not sent yet.
	missing, awaited string
	failOnMissing    bool
}

type file struct {
	spec    *berthv1.Template
	content []byte
	hash    string
}

// render renders all templates and subscribes to their inputs.
func (r *renderer) render(t *hook.Task) (output, error) {
	for {
		out, topics, err := r.renderOnce(t)
		var unknown []*berthv1.Topic
		for _, topic := range topics {
			if r.sub.Get(topic) == nil {
				unknown = append(unknown, topic)
			}
		}
		r.sub.Want(topics)
		// A value that arrived before Want triggers no notification.
		if slices.ContainsFunc(unknown, func(topic *berthv1.Topic) bool { return r.sub.Get(topic) != nil }) {
			continue
		}
		return out, err
	}
}

func (r *renderer) renderOnce(t *hook.Task) (out output, topics []*berthv1.Topic, firstErr error) {
	in := r.input(t)
	out.env = map[string]string{}
	var missing, unknown []string
	for _, d := range t.Spec.GetTemplates() {
		source := []byte(d.GetData())
		if d.GetSource() != "" {
			var err error
			if source, err = taskfile.Read(t.Resolved.Dirs.Task, d.GetSource(), template.MaxSource); err != nil {
				firstErr = cmp.Or[error](firstErr, problem.New(problem.Invalid, d.GetDestination(), "reading the template: %w", err))
				continue
			}
		}
		result, err := template.Render(d, string(source), in)
		topics = append(topics, result.Topics...)
		if err == nil && len(result.Missing)+len(result.Unknown) == 0 && d.GetEnv() {
			var env map[string]string
			env, err = template.ParseEnv(d.GetDestination(), result.Text)
			maps.Copy(out.env, env)
		}
		if err != nil {
			firstErr = cmp.Or[error](firstErr, fmt.Errorf("template for %s: %w", d.GetDestination(), err))
			continue
		}
		missing, unknown = append(missing, result.Missing...), append(unknown, result.Unknown...)
		out.failOnMissing = out.failOnMissing || d.GetFailOnMissing() && len(result.Missing) > 0
		sum := sha256.Sum256(result.Text)
		out.files = append(out.files, file{d, result.Text, hex.EncodeToString(sum[:])})
	}
	out.missing, out.awaited = joinSorted(missing), joinSorted(append(unknown, missing...))
	return out, topics, firstErr
}

func joinSorted(items []string) string {
	slices.Sort(items)
	return strings.Join(slices.Compact(items), ", ")
}

// input returns the node and allocation data that templates can read.
func (r *renderer) input(t *hook.Task) template.Input {
	env := maps.Clone(t.Resolved.Env)
	maps.Copy(env, r.env)
	meta := map[string]string{}
	for _, m := range []map[string]string{t.Job.GetMeta(), t.Group.GetMeta(), t.Spec.GetMeta()} {
		for key, value := range m {
			meta[key] = placeholder.ExpandReserved(value, func(name string) (string, bool) {
				v, err := t.Expand("meta", "${"+name+"}")
				return v, err == nil && !strings.HasPrefix(name, "env.") && !strings.HasPrefix(name, "BERTH_META_")
			})
		}
	}
	ports := map[string]any{}
	for _, p := range t.Assigned.GetAssignment().GetPorts() {
		ip, containerPort := p.AddressOn(t.Node), p.Target()
		ports[p.GetName()] = map[string]any{
			"port": int(containerPort), "host_port": int(p.GetPort()), "ip": ip, "address": net.JoinHostPort(ip, strconv.Itoa(int(p.GetPort()))),
		}
	}
	var scraper *berthv1.Topic
	if t.Spec.GetIdentity().GetScrape() != "" {
		scraper = berthv1.IdentityTopic(t.ID, t.Spec.GetName())
	}
	return template.Input{
		Namespace: t.Assigned.GetNamespace(), Env: env, Know: r.sub.Get, Scraper: scraper,
		Values: map[string]any{
			"env": env,
			"node": map[string]any{
				"id": t.Node.GetId(), "name": t.Node.GetName(), "pool": t.Node.GetPool(), "arch": t.Node.GetArch(),
				"address": t.Node.GetAddress(), "attributes": t.Node.GetAttributes(), "meta": t.Node.GetMeta(),
			},
			"alloc": map[string]any{
				"id": t.Assigned.GetId(), "index": int(t.Assigned.GetIndex()), "name": env["BERTH_ALLOC_NAME"], "job": t.Assigned.GetJob(),
				"group": t.Assigned.GetGroup(), "task": t.Spec.GetName(), "namespace": t.Assigned.GetNamespace(), "ports": ports, "meta": meta,
			},
		},
	}
}

func writeAll(t *hook.Task, files []file) error {
	for _, f := range files {
		perms, err := strconv.ParseUint(cmp.Or(f.spec.GetPerms(), "644"), 8, 12)
		if err != nil {
			return problem.New(problem.Invalid, "perms", "invalid file mode %.80q", f.spec.GetPerms())
		}
		dir, name := target(t, f.spec)
		if err := taskfile.Write(dir, name, f.content, fs.FileMode(perms).Perm(), cmp.Or(f.spec.GetOwner(), t.Resolved.User)); err != nil {
			return err
		}
	}
	return nil
}

// target returns the directory on the host and the relative name of a template's file.
func target(t *hook.Task, spec *berthv1.Template) (dir, name string) {
	d := t.Resolved.Dirs
	variable, name := spec.Target()
	return map[string]string{"BERTH_TASK_DIR": d.Task, "BERTH_ALLOC_DIR": d.Shared, "BERTH_SECRETS_DIR": d.Secrets}[variable], name
}

// ownedFiles lists the files whose owner matters, because the template sets one or other users
// cannot read the file. Later renderings keep the owner that the driver sets.
func ownedFiles(t *hook.Task) (files []drivers.OwnedFile) {
	for _, spec := range t.Spec.GetTemplates() {
		perms, _ := strconv.ParseUint(cmp.Or(spec.GetPerms(), "644"), 8, 12)
		if (spec.GetOwner() != "" || perms&0o004 == 0) && !taskfile.IsNumeric(cmp.Or(spec.GetOwner(), t.Resolved.User)) {
			dir, name := target(t, spec)
			files = append(files, drivers.OwnedFile{Dir: dir, Name: name, Owner: spec.GetOwner()})
		}
	}
	return files
}
