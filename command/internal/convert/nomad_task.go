package convert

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
)

func (s *nomadScope) convertTask() {
	n := s.task
	b := s.group.out.add("task", "")
	b.label = s.rename(b, n, n.label, s.group.taskNames[n])
	s.surveyProxy()
	s.ignoreSocket = s.replacesDiscovery
	s.driver(b)
	b.copy(n, "user", "leader", "kill_timeout", "shutdown_delay")
	s.killSignal(b, n.get("kill_signal"), s.str(n.get("kill_signal")))
	if file := n.block("dispatch_payload").get("file"); file != nil {
		b.set("payload_file", file)
	}
	b.section("lifecycle").copy(n.block("lifecycle"), "hook", "sidecar")
	for _, entry := range n.entries("env") {
		s.setEnv(b, entry, notInVariable.ReplaceAllString(entry.name, "_"), s.interpolate(b, entry))
	}
	s.aliasVariables(b)
	s.csiPlugin(b)
	s.shipperStep(b, n, s.program())
	s.entries(b, n, "meta")
	s.resources(b)
	if restart := n.block("restart"); restart != nil {
		s.restart(b, restart, s.group.node.block("restart"))
	}
	s.placement(s.group.out, n) // the tasks of a group share a node
	logs := n.block("logs")
	if !b.section("logs").has("max_files") { // not set by Docker's logging block
		b.section("logs").setExpr("max_files", "10")
	}
	b.section("logs").copy(logs, "max_files")
	b.section("logs").setText("max_file_size", mebibytes(logs.get("max_file_size")))
	for _, mount := range n.blocks("volume_mount") {
		m := b.add("volume_mount", "")
		m.setText("volume", validName(s.str(mount.get("volume")), maxName))
		m.setText("destination", absolute(s.interpolate(m, mount.get("destination"))))
		m.copy(mount, "read_only")
		skipDefault(mount, "propagation_mode", "private")
		if mode := mount.peek("propagation_mode"); mode.text() == "host-to-task" && isContainer(s.str(n.peek("driver"))) {
			s.omit(Step, m, mode, `to see later mounts on the host, replace this block with a mount of the volume's path in config, with propagation = "rslave"`)
		}
	}
	for _, artifact := range n.blocks("artifact") {
		s.artifact(b, artifact)
	}
	written := map[string]bool{}
	for _, template := range n.blocks("template") {
		s.convertTemplate(b, template, written)
	}
	s.consulSettings(b)
	if identity := n.peek("identity"); identity.peek("aud") != nil {
		identity.used = true
		id := b.add("identity", "")
		s.remark(Step, id, identity, "the token is in $BERTH_IDENTITY_FILE, and has Berth's issuer and claims; make its audience trust that issuer")
		id.setList("audience", identity.texts("aud"))
		id.copy(identity, "ttl")
		identity.get("name")
		skipDefault(identity, "file", "true")
	}
	if vault := cmp.Or(n.peek("vault"), s.group.node.peek("vault"), s.job.peek("vault")); vault != nil && !s.mentions("secret ") && (n.peek("vault") != nil || s.mentions("VAULT_")) {
		s.note(b, vault, "no template reads a secret, so the program seems to use Vault itself, but gets no token")
	}
	s.reportLeftovers(b, n)
}

// mentions reports whether text occurs in any value of the task.
func (s *nomadScope) mentions(text string) (found bool) {
	s.task.walk(func(value string) { found = found || strings.Contains(value, text) })
	return found
}

// notInVariable matches the characters that Nomad replaces in the name of an environment variable.
var notInVariable = regexp.MustCompile(`[^\w.]`)

func signalName(name string) string {
	if name == "" {
		return ""
	}
	return "SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG")
}

// absolute resolves a path against Nomad's task directory, which corresponds to a Berth task's root.
func absolute(p string) string {
	if p == "" || strings.HasPrefix(p, "${") || strings.HasPrefix(p, "\ufdd0") {
		return p
	}
	return path.Join("/", p)
}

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

func (s *nomadScope) resources(task *block) {
	n, b := s.task.block("resources"), task.section("resources")
	cpu := n.get("cpu")
	if cores := n.get("cores"); cores != nil && cores.text() != "0" {
		b.set("cores", cores)
		b.setText("core_unit", "thread")
		if cpu != nil {
			s.omit(Info, b, cpu, "cores is set too")
		}
	} else if perCore := cmp.Or(s.opts.MHzPerCore, DefaultMHzPerCore); perCore == 1000 && variableMark.MatchString(cpu.text()) {
		b.setText("cpu", cpu.text()+"m")
	} else {
		mhz, _ := s.number(cpu)
		b.setText("cpu", fmt.Sprintf("%.0fm", math.Ceil(cmp.Or(mhz, defaultMHz)*1000/float64(perCore))))
	}
	if cpu != nil && s.opts.MHzPerCore == 0 {
		s.once(Info, b, cpu, "converted at %d MHz per core; set -mhz-per-core to your nodes' clock rate to reserve less", DefaultMHzPerCore)
	}
	for _, name := range []string{"disk", "iops"} {
		s.omit(Info, b, n.peek(name), "Nomad ignores it too")
	}
	b.setText("memory", cmp.Or(mebibytes(n.get("memory")), defaultMemory))
	config := s.task.block("config")
	if limit := cmp.Or(n.get("memory_max"), config.get("memory_hard_limit")); limit.text() == "-1" {
		b.setText("memory_max", unlimitedMemory)
	} else {
		b.setText("memory_max", mebibytes(limit))
	}
	if s.str(s.task.peek("driver")) != "qemu" {
		b.setExpr("pids", unlimitedPIDs)
	}
	s.setNonZero(b, "pids", config.get("pids_limit"))
	for _, device := range n.blocks("device") {
		parts := strings.Split(device.label, "/") // [vendor/]type[/model]
		d := b.add("device", validName(parts[min(1, len(parts)-1)], maxName))
		d.copy(device, "count")
		if len(parts) > 2 {
			d.setText("model", "*"+parts[2]+"*")
		}
	}
}

var (
	fetchable = regexp.MustCompile(`^(git::)?(https?://|file:///)`)
	gitHost   = regexp.MustCompile(`^(git::)?(github\.com|gitlab\.com|bitbucket\.org)/`)
)

func (s *nomadScope) artifact(task *block, n *node) {
	source := s.interpolate(task, n.get("source"))
	if !fetchable.MatchString(source) {
		source = s.inline(source)
	}
	source = gitHost.ReplaceAllString(source, "git::https://$2/")
	dir, destination := taskPath(s.interpolate(task, n.get("destination")))
	switch {
	case !fetchable.MatchString(source):
		s.drop(task, n, "only http, https, file and git::https sources are supported")
		return
	case dir != "local":
		s.remark(Step, task, n, "artifacts are stored below /local, so /%s is now /local/%[1]s; update the paths that refer to it, and copy the artifact block to other tasks that read it", path.Join(dir, destination))
		destination = path.Join(dir, destination)
	}
	b := task.add("artifact", "")
	if address, query, _ := strings.Cut(source, "?"); strings.Contains("&"+query, "&checksum=") {
		values, _ := url.ParseQuery(query) // a malformed pair is dropped by Nomad too
		b.setText("checksum", values.Get("checksum"))
		values.Del("checksum")
		source = strings.TrimSuffix(address+"?"+values.Encode(), "?")
	}
	b.setText("source", source)
	s.resolvedByNode(b, n.peek("source"), source)
	b.setText("destination", cmp.Or(destination, "."))
	b.copy(n, "mode")
	if file := path.Join("/local", destination); s.command == file || s.command == path.Join(file, path.Base(source)) {
		s.remark(Step, b, n, "a downloaded file is not executable; run it through sh -c after chmod +x, or put it in an archive")
	}
	s.artifactOptions(b, n, source, destination)
	s.entries(b, n, "headers")
	s.reportLeftovers(b, n)
}

var archiveName = regexp.MustCompile(`\.(zip|tar|t?gz|t?bz2|tbz|t?xz|t?zst)($|\?)`)

func (s *nomadScope) artifactOptions(b *block, n *node, source, destination string) {
	git := strings.HasPrefix(source, "git::")
	for _, option := range n.entries("options") {
		switch {
		case option.name == "filename" && !git && !archiveName.MatchString(source) && cmp.Or(n.peek("mode").text(), "any") == "any":
			b.setText("destination", path.Join(destination, s.interpolate(b, option)))
			b.setText("mode", "file")
		case option.name == "checksum" && !git:
			b.setText("checksum", checksumWithType(s.str(option)))
		case git && (option.name == "ref" || option.name == "depth"), !git && option.name == "archive":
			b.setEntry("options", option.name, s.interpolate(b, option))
		default:
			option.used = false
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

func (s *nomadScope) convertTemplate(task *block, n *node, written map[string]bool) {
	dir, name := taskPath(s.interpolate(task, n.get("destination")))
	left, right := s.str(n.get("left_delimiter")), s.str(n.get("right_delimiter"))
	data, source := n.get("data"), n.get("source")
	text, remarks, err := translateTemplate(data.text(), left, right)
	switch {
	case err != nil:
		s.drop(task, n, "rewrite the template for /%s/%s: %v", dir, name, err)
		return
	case text == "" && source == nil:
		cause := errors.New("it is empty")
		for _, child := range n.children {
			cause = cmp.Or(child.err, cause)
		}
		s.drop(task, n, "the template for /%s/%s has no readable data: %v", dir, name, cause)
		return
	case written[dir+"/"+name]:
		s.drop(task, n, "another template writes /%s/%s", dir, name)
		return
	}
	written[dir+"/"+name] = true
	b := task.add("template", "")
	for _, remark := range remarks {
		s.once(remark.Kind, b, n, "%s", remark.Text)
	}
	text = s.dnsNames(b, n, s.fileDiscovery(task, n, text))
	if s.flag(n.peek("env")) {
		var exact bool
		if text, exact = translateEnvFile(text, left, right); !exact {
			s.note(b, n, "a value mixes quoted and unquoted text, and Berth keeps the quotes; quote the whole value")
		}
	}
	if strings.Contains(name, "${") {
		s.note(b, n, "the destination is not interpolated")
	}
	b.setText("destination", map[string]string{"secrets": "${BERTH_SECRETS_DIR}/", "alloc": "${BERTH_ALLOC_DIR}/"}[dir]+name)
	s.templateOptions(b, n, path.Join("/", dir, name))
	if text != "" {
		b.setText("data", text)
	} else {
		_, file := taskPath(s.interpolate(b, source))
		b.setText("source", file)
		s.note(b, source, "the file is not translated; it must be below /local and use Berth's template functions")
	}
	s.reportLeftovers(b, n)
}

// templateOptions converts how a template writes file and notifies its task.
func (s *nomadScope) templateOptions(b *block, n *node, file string) {
	b.copy(n, "env", "splay", "left_delimiter", "right_delimiter")
	b.setText("perms", n.get("perms").text())
	if s.command == file && !b.has("perms") {
		b.setText("perms", "0755") // Nomad makes the command executable
	}
	b.setText("owner", owner(strings.TrimPrefix(n.get("uid").text(), "-1"), strings.TrimPrefix(n.get("gid").text(), "-1")))
	mode := s.str(n.get("change_mode"))
	if s.flag(n.get("once")) {
		mode = "noop"
	}
	n.get("change_signal") // unused in other modes
	b.setText("change_mode", strings.Replace(mode, "noop", "none", 1))
	if mode == "signal" {
		b.setText("change_signal", signalName(s.str(n.get("change_signal"))))
	}
	if mode == "script" {
		script := n.block("change_script")
		b.setList("change_script", slices.Concat(s.interpolateList(b, script, "command"), s.interpolateList(b, script, "args")))
	}
}
