package nomad

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

func (s *nomadScope) convertTask() {
	n := s.task
	b := s.group.out.Add("task", "")
	b.Label = s.rename(b, n, n.Label, s.group.taskNames[n])
	s.surveyProxy()
	s.IgnoreSocket = s.replacesDiscovery
	s.driver(b)
	b.Copy(n, "user", "leader", "kill_timeout", "shutdown_delay")
	s.KillSignal(b, n.Get("kill_signal"), s.str(n.Get("kill_signal")))
	if file := n.Block("dispatch_payload").Get("file"); file != nil {
		b.Set("payload_file", file)
	}
	b.Section("lifecycle").Copy(n.Block("lifecycle"), "hook", "sidecar")
	for _, entry := range n.Entries("env") {
		s.SetEnv(b, entry, notInVariable.ReplaceAllString(entry.Name, "_"), s.interpolate(b, entry))
	}
	s.aliasVariables(b)
	s.csiPlugin(b)
	s.ShipperStep(b, n, s.program())
	s.entries(b, n, "meta")
	s.resources(b)
	if restart := n.Block("restart"); restart != nil {
		s.restart(b, restart, s.group.node.Block("restart"))
	}
	s.placement(s.group.out, n) // the tasks of a group share a node
	logs := n.Block("logs")
	if !b.Section("logs").Has("max_files") { // not set by Docker's logging block
		b.Section("logs").SetExpr("max_files", "10")
	}
	b.Section("logs").Copy(logs, "max_files")
	b.Section("logs").SetText("max_file_size", mebibytes(logs.Get("max_file_size")))
	for _, mount := range n.Blocks("volume_mount") {
		m := b.Add("volume_mount", "")
		m.SetText("volume", translate.ValidName(s.str(mount.Get("volume")), translate.MaxName))
		m.SetText("destination", translate.Absolute(s.interpolate(m, mount.Get("destination"))))
		m.Copy(mount, "read_only")
		translate.SkipDefault(mount, "propagation_mode", "private")
		if mode := mount.Peek("propagation_mode"); mode.Text() == "host-to-task" && isContainer(s.str(n.Peek("driver"))) {
			s.Omit(translate.Step, m, mode, `to see later mounts on the host, replace this block with a mount of the volume's path in config, with propagation = "rslave"`)
		}
	}
	for _, artifact := range n.Blocks("artifact") {
		s.artifact(b, artifact)
	}
	written := map[string]bool{}
	for _, template := range n.Blocks("template") {
		s.convertTemplate(b, template, written)
	}
	s.consulSettings(b)
	if identity := n.Peek("identity"); identity.Peek("aud") != nil {
		identity.Used = true
		id := b.Add("identity", "")
		s.Remark(translate.Step, id, identity, "the token is in $BERTH_IDENTITY_FILE, and has Berth's issuer and claims; make its audience trust that issuer")
		id.SetList("audience", identity.Texts("aud"))
		id.Copy(identity, "ttl")
		identity.Get("name")
		translate.SkipDefault(identity, "file", "true")
	}
	if vault := cmp.Or(n.Peek("vault"), s.group.node.Peek("vault"), s.job.Peek("vault")); vault != nil && !s.mentions("secret ") && (n.Peek("vault") != nil || s.mentions("VAULT_")) {
		s.Note(b, vault, "no template reads a secret, so the program seems to use Vault itself, but gets no token")
	}
	s.ReportLeftovers(b, n)
}

// mentions reports whether text occurs in any value of the task.
func (s *nomadScope) mentions(text string) (found bool) {
	s.task.Walk(func(value string) { found = found || strings.Contains(value, text) })
	return found
}

// notInVariable matches the characters that Nomad replaces in the name of an environment variable.
var notInVariable = regexp.MustCompile(`[^\w.]`)

// taskPath splits a path in Nomad's task directory into the directory (local, secrets or alloc)
// and the path below it. Berth tasks have no other directory, so any other path is in local.
func taskPath(p string) (dir, rest string) {
	p = strings.TrimPrefix(path.Join("/", p), "/")
	if dir, rest, _ = strings.Cut(p, "/"); dir == "local" || dir == "secrets" || dir == "alloc" {
		return dir, rest
	}
	return "local", p
}

// Nomad's defaults.
const (
	defaultMHz    = 100
	defaultMemory = "300MiB"
)

func (s *nomadScope) resources(task *translate.Block) {
	n, b := s.task.Block("resources"), task.Section("resources")
	cpu := n.Get("cpu")
	if cores := n.Get("cores"); cores != nil && cores.Text() != "0" {
		b.Set("cores", cores)
		b.SetText("core_unit", "thread")
		if cpu != nil {
			s.Omit(translate.Info, b, cpu, "cores is set too")
		}
	} else if perCore := cmp.Or(s.Opts.MHzPerCore, translate.DefaultMHzPerCore); perCore == 1000 && translate.VariableMark.MatchString(cpu.Text()) {
		b.SetText("cpu", cpu.Text()+"m")
	} else {
		mhz, _ := s.number(cpu)
		b.SetText("cpu", fmt.Sprintf("%.0fm", math.Ceil(cmp.Or(mhz, defaultMHz)*1000/float64(perCore))))
	}
	if cpu != nil && s.Opts.MHzPerCore == 0 {
		s.Once(translate.Info, b, cpu, "converted at %d MHz per core; set -mhz-per-core to your nodes' clock rate to reserve less", translate.DefaultMHzPerCore)
	}
	for _, name := range []string{"disk", "iops"} {
		s.Omit(translate.Info, b, n.Peek(name), "Nomad ignores it too")
	}
	b.SetText("memory", cmp.Or(mebibytes(n.Get("memory")), defaultMemory))
	config := s.task.Block("config")
	if limit := cmp.Or(n.Get("memory_max"), config.Get("memory_hard_limit")); limit.Text() == "-1" {
		b.SetText("memory_max", translate.UnlimitedMemory)
	} else {
		b.SetText("memory_max", mebibytes(limit))
	}
	if s.str(s.task.Peek("driver")) != "qemu" {
		b.SetExpr("pids", translate.UnlimitedPIDs)
	}
	s.setNonZero(b, "pids", config.Get("pids_limit"))
	for _, device := range n.Blocks("device") {
		parts := strings.Split(device.Label, "/") // [vendor/]type[/model]
		d := b.Add("device", translate.ValidName(parts[min(1, len(parts)-1)], translate.MaxName))
		d.Copy(device, "count")
		if len(parts) > 2 {
			d.SetText("model", "*"+parts[2]+"*")
		}
	}
}

var (
	fetchable = regexp.MustCompile(`^(git::)?(https?://|file:///)`)
	gitHost   = regexp.MustCompile(`^(git::)?(github\.com|gitlab\.com|bitbucket\.org)/`)
)

func (s *nomadScope) artifact(task *translate.Block, n *translate.Node) {
	source := s.interpolate(task, n.Get("source"))
	if !fetchable.MatchString(source) {
		source = s.inline(source)
	}
	source = gitHost.ReplaceAllString(source, "git::https://$2/")
	dir, destination := taskPath(s.interpolate(task, n.Get("destination")))
	switch {
	case !fetchable.MatchString(source):
		s.Drop(task, n, "only http, https, file and git::https sources are supported")
		return
	case dir != "local":
		s.Remark(translate.Step, task, n, "artifacts are stored below /local, so /%s is now /local/%[1]s; update the paths that refer to it, and copy the artifact block to other tasks that read it", path.Join(dir, destination))
		destination = path.Join(dir, destination)
	}
	b := task.Add("artifact", "")
	if address, query, _ := strings.Cut(source, "?"); strings.Contains("&"+query, "&checksum=") {
		values, _ := url.ParseQuery(query) // a malformed pair is dropped by Nomad too
		b.SetText("checksum", values.Get("checksum"))
		values.Del("checksum")
		source = strings.TrimSuffix(address+"?"+values.Encode(), "?")
	}
	b.SetText("source", source)
	s.resolvedByNode(b, n.Peek("source"), source)
	b.SetText("destination", cmp.Or(destination, "."))
	b.Copy(n, "mode")
	if file := path.Join("/local", destination); s.command == file || s.command == path.Join(file, path.Base(source)) {
		s.Remark(translate.Step, b, n, "a downloaded file is not executable; run it through sh -c after chmod +x, or put it in an archive")
	}
	s.artifactOptions(b, n, source, destination)
	s.entries(b, n, "headers")
	s.ReportLeftovers(b, n)
}

var archiveName = regexp.MustCompile(`\.(zip|tar|t?gz|t?bz2|tbz|t?xz|t?zst)($|\?)`)

func (s *nomadScope) artifactOptions(b *translate.Block, n *translate.Node, source, destination string) {
	git := strings.HasPrefix(source, "git::")
	for _, option := range n.Entries("options") {
		switch {
		case option.Name == "filename" && !git && !archiveName.MatchString(source) && cmp.Or(n.Peek("mode").Text(), "any") == "any":
			b.SetText("destination", path.Join(destination, s.interpolate(b, option)))
			b.SetText("mode", "file")
		case option.Name == "checksum" && !git:
			b.SetText("checksum", checksumWithType(s.str(option)))
		case git && (option.Name == "ref" || option.Name == "depth"), !git && option.Name == "archive":
			b.SetEntry("options", option.Name, s.interpolate(b, option))
		default:
			option.Used = false
		}
	}
}

// checksumWithType adds the hash's name, which Nomad infers from the length.
func checksumWithType(sum string) string {
	if name := map[int]string{32: "md5", 40: "sha1", 64: "sha256", 128: "sha512"}[len(sum)]; name != "" && !strings.Contains(sum, ":") {
		return name + ":" + sum
	}
	return sum
}

func (s *nomadScope) convertTemplate(task *translate.Block, n *translate.Node, written map[string]bool) {
	dir, name := taskPath(s.interpolate(task, n.Get("destination")))
	left, right := s.str(n.Get("left_delimiter")), s.str(n.Get("right_delimiter"))
	data, source := n.Get("data"), n.Get("source")
	text, remarks, err := translateTemplate(data.Text(), left, right)
	switch {
	case err != nil:
		s.Drop(task, n, "rewrite the template for /%s/%s: %v", dir, name, err)
		return
	case text == "" && source == nil:
		cause := errors.New("it is empty")
		for _, child := range n.Children {
			cause = cmp.Or(child.Err, cause)
		}
		s.Drop(task, n, "the template for /%s/%s has no readable data: %v", dir, name, cause)
		return
	case written[dir+"/"+name]:
		s.Drop(task, n, "another template writes /%s/%s", dir, name)
		return
	}
	written[dir+"/"+name] = true
	b := task.Add("template", "")
	for _, remark := range remarks {
		s.Once(remark.Kind, b, n, "%s", remark.Text)
	}
	text = s.dnsNames(b, n, s.fileDiscovery(task, n, text))
	if s.flag(n.Peek("env")) {
		var exact bool
		if text, exact = translateEnvFile(text, left, right); !exact {
			s.Note(b, n, "a value mixes quoted and unquoted text, and Berth keeps the quotes; quote the whole value")
		}
	}
	if strings.Contains(name, "${") {
		s.Note(b, n, "the destination is not interpolated")
	}
	b.SetText("destination", map[string]string{"secrets": "${BERTH_SECRETS_DIR}/", "alloc": "${BERTH_ALLOC_DIR}/"}[dir]+name)
	s.templateOptions(b, n, path.Join("/", dir, name))
	if text != "" {
		b.SetText("data", text)
	} else {
		_, file := taskPath(s.interpolate(b, source))
		b.SetText("source", file)
		s.Note(b, source, "the file is not translated; it must be below /local and use Berth's template functions")
	}
	s.ReportLeftovers(b, n)
}

// templateOptions converts how a template writes file and notifies its task.
func (s *nomadScope) templateOptions(b *translate.Block, n *translate.Node, file string) {
	b.Copy(n, "env", "splay", "left_delimiter", "right_delimiter")
	b.SetText("perms", n.Get("perms").Text())
	if s.command == file && !b.Has("perms") {
		b.SetText("perms", "0755") // Nomad makes the command executable
	}
	b.SetText("owner", translate.Owner(strings.TrimPrefix(n.Get("uid").Text(), "-1"), strings.TrimPrefix(n.Get("gid").Text(), "-1")))
	mode := s.str(n.Get("change_mode"))
	if s.flag(n.Get("once")) {
		mode = "noop"
	}
	n.Get("change_signal") // unused in other modes
	b.SetText("change_mode", strings.Replace(mode, "noop", "none", 1))
	if mode == "signal" {
		b.SetText("change_signal", translate.SignalName(s.str(n.Get("change_signal"))))
	}
	if mode == "script" {
		script := n.Block("change_script")
		b.SetList("change_script", slices.Concat(s.interpolateList(b, script, "command"), s.interpolateList(b, script, "args")))
	}
}
