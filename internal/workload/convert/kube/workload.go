package kube

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// workload is an object that runs pods, during its translation into a job with one group.
type workload struct {
	*object
	// jobName is also the name of the group and of its security group.
	jobName string
	// batch is the spec of a Job, also within a CronJob.
	batch, podMetadata, pod *translate.Node
	labels                  map[string]string
	onHost, finite          bool
	replicas                int
	job, group              *translate.Block
	// ports holds the names of the group's ports by number, and portNumbers the containers' named ports.
	ports       map[int]string
	portNumbers map[string]int
	portNames   translate.NameSet
	// readiness and liveness hold the checks.
	readiness, liveness []*translate.Block
	// volumes holds the pod's volumes and claim templates by name.
	volumes map[string]*translate.Node
	// mounts caches mountCounts.
	mounts map[string]int
	// claims holds the group's volume blocks by the name of the claim.
	claims map[string]*translate.Block
	// disk is the space in bytes that the containers request.
	disk float64
}

func (c *kubeNamespace) newWorkload(o *object, names translate.NameSet) *workload {
	w := &workload{
		object: o, podMetadata: o.metadata, pod: o.spec, replicas: 1, labels: map[string]string{},
		ports: map[int]string{}, portNumbers: map[string]int{}, portNames: translate.NameSet{}, volumes: map[string]*translate.Node{}, claims: map[string]*translate.Block{},
	}
	limit, holder := translate.MaxName-len("-999"), o.spec // the group's name is the prefix of host names
	switch o.kind {
	case "CronJob":
		limit, holder = translate.MaxParentName-len("-9"), o.spec.Block("jobTemplate").Block("spec")
		w.batch = holder
	case "Job":
		w.batch = holder
	}
	if o.kind != "Pod" {
		w.podMetadata, w.pod = holder.Block("template").Block("metadata"), holder.Block("template").Block("spec")
		holder.Block("selector").Ignore() // it must match the template
	}
	if len(w.pod.Peek("containers").Items()) == 0 {
		c.fail(o.root, "the %s has no containers; if it is a patch, convert the output of kubectl kustomize instead", o.kind)
	}
	w.jobName = names.Add(translate.DNSLabel(translate.HashedName(o.name, limit)))
	w.onHost = c.isSet(w.pod.Get("hostNetwork"))
	w.finite = w.batch != nil || o.kind == "Pod" && slices.Contains([]string{"Never", "OnFailure"}, w.pod.Peek("restartPolicy").Text())
	for _, label := range w.podMetadata.Peek("labels").Items() {
		w.labels[label.Name] = label.Text()
	}
	return w
}

func (c *kubeNamespace) declareJob(w *workload) {
	w.job = c.declare("job", w.jobName)
	if w.jobName != w.name {
		c.Remark(translate.Info, w.job, w.root, "the job is named %s, because the original name is invalid or in use", w.jobName)
	}
	if w.kind == "CronJob" {
		c.schedule(w)
	}
	w.group = w.job.Add("group", w.jobName)
	switch {
	case w.finite:
		c.batchJob(w)
	case w.kind == "DaemonSet":
		w.job.SetText("type", "system")
	case w.kind != "Pod":
		w.replicas = c.integer(w.spec.Get("replicas"), 1)
		w.group.SetInt("count", w.replicas)
	}
	if !w.finite { // a pod's containers restart without limit
		w.group.Section("restart").SetInt("attempts", 10)
		w.group.Section("restart").SetText("mode", "delay")
	}
	if w.kind == "StatefulSet" {
		ordered := w.spec.Get("podManagementPolicy").Text() != "Parallel"
		w.group.Section("stateful").SetText("order", map[bool]string{true: "ordered", false: "parallel"}[ordered])
	}
	c.podNetwork(w)
	c.placement(w)
	c.podVolumes(w)
	c.rollout(w)
	c.containers(w)
	for _, a := range w.podMetadata.Peek("annotations").Items() {
		if strings.Contains(strings.ToLower(a.Name), "checksum") && c.annotation(w.podMetadata, a.Name) != nil {
			w.group.SetEntry("meta", translate.ValidName(a.Name, translate.MaxName), translate.Literal(a.Text())) // a change replaces the instances
		}
	}
	if w.kind != "Pod" {
		w.podMetadata.Get("name") // Kubernetes ignores both
		w.podMetadata.Get("namespace")
		c.metadata(w.group, w.podMetadata)
	}
}

// podName returns the name of an instance, which is its host name.
func (w *workload) podName() kubeValue {
	switch w.kind {
	case "Pod":
		return textValue(w.name)
	case "DaemonSet":
		return append(textValue(w.jobName+"-"), runtimeValue("node.name")...)
	}
	return append(textValue(w.jobName+"-"), runtimeValue("BERTH_ALLOC_INDEX")...)
}

// rollout converts the update strategy. Call it after podVolumes.
func (c *kubeNamespace) rollout(w *workload) {
	if w.finite || w.kind == "Pod" {
		return
	}
	b, strategy := w.group.Section("update"), cmp.Or(w.spec.Block("strategy"), w.spec.Block("updateStrategy"))
	ready := c.integer(w.spec.Get("minReadySeconds"), 0)
	deadline := max(c.integer(w.spec.Get("progressDeadlineSeconds"), 600), ready+2)
	b.SetText("min_healthy_time", seconds(ready))
	b.SetText("healthy_deadline", seconds(deadline-1))
	b.SetText("progress_deadline", seconds(deadline))
	switch kind := strategy.Get("type"); kind.Text() {
	case "Recreate":
		b.SetText("max_parallel", "100%")
		w.group.Section("stateful").SetText("order", "parallel") // an instance stops before its successor starts
		return
	case "OnDelete":
		c.Drop(b, kind, "applying a new version replaces the instances")
	}
	rolling, share := strategy.Block("rollingUpdate"), "1"
	if w.kind == "Deployment" {
		share = "25%"
	}
	unavailable := cmp.Or(rolling.Get("maxUnavailable").Text(), share)
	isZero := func(share string) bool { return strings.Trim(share, "0%") == "" }
	if !isZero(unavailable) {
		b.SetText("max_parallel", unavailable)
	}
	if w.kind != "Deployment" {
		return
	}
	surge := cmp.Or(rolling.Get("maxSurge").Text(), share)
	claims := slices.ContainsFunc(w.pod.Peek("volumes").Items(), func(v *translate.Node) bool { return v.Peek("persistentVolumeClaim") != nil })
	if !isZero(surge) && !claims && !w.onHost {
		b.SetText("canary", surge)
		b.SetText("promote", "healthy")
	} else if n := rolling.Peek("maxSurge"); !isZero(surge) {
		c.Remark(translate.Info, b, cmp.Or(n, w.root), "an update stops an instance before it starts the replacement, because both would need its volumes or ports")
	}
}

// batchJob converts a Job, or a Pod that runs to completion.
func (c *kubeNamespace) batchJob(w *workload) {
	w.job.SetText("type", "batch")
	parallelism := c.integer(w.batch.Get("parallelism"), 1)
	w.replicas = c.integer(w.batch.Get("completions"), parallelism)
	if w.replicas != 1 {
		w.group.SetInt("count", w.replicas)
	}
	if parallelism == 0 {
		c.Drop(w.group, w.batch.Peek("parallelism"), "a job cannot be suspended, so it runs when it is applied")
	} else if parallelism < w.replicas {
		w.group.SetInt("max_parallel", parallelism)
	}
	if n := w.batch.Peek("suspend"); n != nil && !c.isSet(n) {
		n.Used = true
	}
	if n := cmp.Or(w.batch.Get("activeDeadlineSeconds"), w.pod.Get("activeDeadlineSeconds")); n != nil {
		w.job.SetText("max_run_time", seconds(c.integer(n, 0)))
	}
	restarts, replacements := 0, c.integer(w.batch.Get("backoffLimit"), 6)
	if w.pod.Get("restartPolicy").Text() == "OnFailure" {
		restarts, replacements = replacements, 0
	} else if w.kind == "Pod" {
		replacements = 0
	}
	w.group.Section("restart").SetInt("attempts", restarts)
	w.group.Section("restart").SetText("interval", "24h")
	w.group.Section("reschedule").SetInt("attempts", replacements)
}

func (c *kubeNamespace) schedule(w *workload) {
	b, expression := w.job.Section("schedule"), strings.TrimSpace(w.spec.Get("schedule").Text())
	zone := w.spec.Get("timeZone").Text()
	if prefix, rest, _ := strings.Cut(expression, " "); strings.Contains(prefix, "TZ=") {
		_, zone, _ = strings.Cut(prefix, "=")
		expression = rest
	}
	expression = cmp.Or(map[string]string{"@midnight": "@daily", "@annually": "@yearly"}[expression], expression)
	b.SetList("cron", []string{strings.ReplaceAll(expression, "?", "*")})
	b.SetText("time_zone", zone)
	b.SetText("overlap", map[string]string{"Forbid": "skip", "Replace": "replace"}[w.spec.Get("concurrencyPolicy").Text()])
	b.SetInt("keep", max(1, c.integer(w.spec.Get("successfulJobsHistoryLimit"), 3), c.integer(w.spec.Get("failedJobsHistoryLimit"), 1)))
	if c.isSet(w.spec.Get("suspend")) {
		b.SetExpr("paused", "true")
	}
	if n := w.spec.Get("startingDeadlineSeconds"); n != nil {
		b.SetText("catch_up", "none")
		c.Remark(translate.Info, b, n, "a run that is missed while no server is available is skipped, however short the outage")
	}
	c.metadata(w.job, w.spec.Block("jobTemplate").Block("metadata"))
}

func (c *kubeNamespace) podNetwork(w *workload) {
	if users := w.pod.Get("hostUsers"); users != nil && !c.isSet(users) {
		w.group.SetExpr("user_namespace", "true")
	}
	b := w.group.Section("network")
	if w.onHost {
		b.SetText("mode", "host")
		c.Note(b, w.pod.Peek("hostNetwork"), "a group in the host's network cannot reach or resolve services on the tenant network")
	} else {
		b.Add("attach", c.network())
		if w.kind == "Pod" || w.kind == "DaemonSet" || w.pod.Peek("hostname") != nil {
			b.SetText("hostname", cmp.Or(translate.Literal(w.pod.Get("hostname").Text()), w.podName().String()))
		}
	}
	for _, alias := range w.pod.Blocks("hostAliases") {
		for _, name := range alias.Texts("hostnames") {
			b.SetEntry("extra_hosts", name, alias.Get("ip").Text())
		}
	}
	config := w.pod.Block("dnsConfig")
	options := []string{"ndots:2"} // for SERVICE.NAMESPACE and INSTANCE.SERVICE
	for _, option := range config.Blocks("options") {
		options = append(options, strings.TrimSuffix(option.Get("name").Text()+":"+option.Get("value").Text(), ":"))
	}
	dns := b.Section("dns")
	dns.SetList("servers", config.Texts("nameservers"))
	dns.SetList("searches", append([]string{c.name + ".berth", "berth"}, config.Texts("searches")...))
	dns.SetList("options", options)
}

// port returns the name of the group's port with a number, and declares the port on first use.
func (w *workload) port(number int, name string) string {
	if w.ports[number] == "" {
		w.ports[number] = w.portNames.Add(translate.DNSLabel(cmp.Or(name, "p"+strconv.Itoa(number))))
		w.group.Section("network").Add("port", w.ports[number]).SetInt(map[bool]string{true: "static", false: "to"}[w.onHost], number)
	}
	return w.ports[number]
}

// portNumber resolves a port's number or name. It returns 0 if the workload has no such port.
func (w *workload) portNumber(text string) int {
	if number, err := strconv.ParseUint(text, 10, 16); err == nil {
		return int(number)
	}
	return w.portNumbers[text]
}
