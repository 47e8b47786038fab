package nomad

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

var (
	nfsPlugin  = regexp.MustCompile(`(?i)csi-plugin-nfs|nfsplugin|csi-driver-nfs|nfs-csi|csi-nfs|aws-efs|driver: *["']?[\w-]*nfs`)
	cifsPlugin = regexp.MustCompile(`(?i)smbplugin|csi-driver-smb|smb-csi|driver: *["']?[\w-]*smb`)
	// blockPlugin matches the plugins that are documented to provide block devices.
	blockPlugin = regexp.MustCompile(`aws-ebs-csi|persistent-disk-csi|hcloud-csi|do-csi-plugin|cinder-csi|driver: *["']?[\w-]*(iscsi|nvmeof)`)

	nfsServerFlag = regexp.MustCompile(`--nfs-server=([\w.-]+:/[\w./-]*)`)
	shareHost     = regexp.MustCompile(`shareHost: *["']?([\w.-]+)`)
	cephMonitor   = regexp.MustCompile(`\b[\w.-]+:(?:6789|3300)\b`)
)

// csiPlugin converts a task's csi_plugin block to a storage pool, and to the mounts of a Berth plugin.
func (s *nomadScope) csiPlugin(task *translate.Block) {
	n := s.task.Block("csi_plugin")
	if n == nil {
		return
	}
	pool := &translate.Block{Kind: "storage_pool", Label: translate.DNSLabel(s.str(n.Get("id")))}
	if pool.Label == "local" { // every node has that pool
		pool.Label = "csi-local"
	}
	kind, dir := s.str(n.Get("type")), cmp.Or(s.str(n.Get("mount_dir")), "/csi")
	n.All(translate.ScalarNode, "stage_publish_base_dir", "health_timeout") // Berth chooses the paths, and probes the pool
	settings := s.withKnownValues(s.task.FlatText())
	if preparation := builtInPool(pool, settings, s.namespace()); preparation != "" && s.Suggest(translate.PoolTag, pool) {
		s.Remark(translate.Step, task, n, "Berth uses this storage without a plugin, so do not run this task; in the pool at the end of the spec, %s, and run: %s; "+
			"the pool does not see the plugin's volumes, so copy their data to new ones", preparation, translate.ApplyCommand(translate.PoolTag))
		return
	}
	known := translate.Differs
	if blockPlugin.MatchString(settings) {
		known = translate.Step
	}
	if kind == "controller" {
		s.Remark(known, task, n, "Berth calls the controller service of the plugin on each node, so do not run this task; convert the node plugin's job, and give its task this task's credentials")
		return
	}
	job := s.namespace() + "/" + translate.ValidName(s.job.Label, translate.MaxName)
	pool.Children, pool.Attributes = nil, nil
	pool.Add("csi", "").SetText("plugin", job)
	if !isContainer(s.str(s.task.Peek("driver"))) || !s.Suggest(translate.PoolTag, pool) {
		s.Drop(task, n, "a CSI plugin must be a container in a job with a valid name (docs/operate/storage-pools.md)")
		return
	}
	pluginMounts(task, path.Join("/run/berth/csi", job), dir)
	s.Remark(known, task, n, `the plugin must provide block volumes, in one zone; set allow_privileged and host_paths = ["/run/berth/csi", "/dev"] in the agents' container blocks; `+
		"copy the parameters of the volume specifications to csi.parameters in the pool at the end of the spec, store any secrets in the variable that its credentials name, and run: %s; "+
		"the pool does not see the existing volumes, so copy their data to new ones", translate.ApplyCommand(translate.PoolTag))
	if kind == "node" {
		s.Remark(known, task, n, "the task must also serve the controller service; add the controller task's credentials, and %s", controllerStep(settings))
	}
	if s.jobType != "system" {
		s.Remark(translate.Step, task, n, `the plugin must run on every node; set type = "system" in the Nomad file, and convert again`)
	}
}

// controllerStep returns how a node plugin is made to serve both services.
func controllerStep(settings string) string {
	switch {
	case strings.Contains(settings, "aws-ebs-csi"):
		return `replace the argument "node" with "all"`
	case strings.Contains(settings, "--csi-mode"):
		return `add the argument "--csi-mode=controller"`
	}
	return "remove any argument that selects only the node service"
}

// pluginMounts mounts the plugin's socket directory from the host, also at the path that it had in Nomad.
func pluginMounts(task *translate.Block, host, dir string) {
	config := task.Section("config")
	config.SetExpr("privileged", "true") // as Nomad requires of node plugins
	translate.AddMount(config, host, host, false).SetText("propagation", "rshared")
	translate.AddMount(config, host, translate.Absolute(dir), false).SetText("propagation", "rslave")
	if !slices.ContainsFunc(config.Children, func(mount *translate.Block) bool { return mount.Expr("path") == `"/dev"` }) {
		translate.AddMount(config, "/dev", "/dev", false)
	}
	if !task.Section("env").Has("CSI_ENDPOINT") {
		task.SetEntry("env", "CSI_ENDPOINT", "unix://"+path.Join("/", dir, "csi.sock"))
	}
}

// builtInPool fills pool if Berth supports the plugin's storage itself. It returns what the user
// has to complete, or "".
func builtInPool(pool *translate.Block, settings, namespace string) string {
	variable := namespace + "/" + pool.Label
	credentials := func(items string) string {
		pool.SetText("credentials", variable)
		return "store the credentials with berth var put -namespace " + namespace + " " + pool.Label + " " + items
	}
	monitors := slices.Compact(slices.Sorted(slices.Values(cephMonitor.FindAllString(settings, 8))))
	if len(monitors) == 0 {
		monitors = []string{"MONITOR"}
	}
	host := cmp.Or(translate.Submatch(shareHost, settings), "SERVER")
	switch isCeph := strings.Contains(settings, "cephcsi"); {
	case isCeph && strings.Contains(settings, "type=cephfs"):
		translate.AddFilesystem(pool, "cephfs", strings.Join(monitors, ",")+":/PATH")
		return "complete the source, " + credentials("user=USER key=KEY")
	case isCeph:
		rbd := pool.Add("rbd", "")
		rbd.SetList("monitors", monitors)
		rbd.SetText("pool", "POOL")
		rbd.SetText("user", "USER")
		return "set the monitors, Ceph pool and user of the volume specifications, " + credentials("key=KEY")
	case cifsPlugin.MatchString(settings):
		translate.AddFilesystem(pool, "cifs", "//"+host+"/SHARE")
		return "complete the source, " + credentials("user=USER password=PASSWORD")
	case nfsPlugin.MatchString(settings):
		translate.AddFilesystem(pool, "nfs", cmp.Or(translate.Submatch(nfsServerFlag, settings), host+":/EXPORT"))
		return "set source to an NFS export that has no_root_squash"
	}
	return ""
}

// csiVolume replaces a CSI volume with storage that also follows its group between nodes.
func (s *nomadScope) csiVolume(b *translate.Block, n *translate.Node, name, mode string) {
	const pool = "so that the data follows the job between nodes, POOL must be a shared storage pool, such as the one that the conversion of the plugin's job prints"
	n.Block("mount_options").Ignore()
	switch {
	case s.flag(n.Peek("per_alloc")):
		s.Omit(translate.Step, b, n.Get("per_alloc"), `add a per_instance block with a size and pool = "POOL", and copy each CSI volume's data to %s-INDEX; %s`, name, pool)
	case strings.HasPrefix(mode, "multi-node-") && strings.HasSuffix(mode, "-writer"):
		// The users of a volume in a pool would have to share its writer's node.
		b.SetText("type", "host")
		s.Remark(translate.Step, b, n, "several nodes share this volume's files; mount its filesystem on each node, with the server and path in nomad volume status -verbose %s, "+
			"and declare the directory as %[1]q in host_volumes of each agent's configuration", name)
	default:
		s.Remark(translate.Step, b, n, "create a volume in place of the CSI volume, and copy the data to it: berth volume create -size SIZE -pool POOL %s; %s", name, pool)
	}
}
