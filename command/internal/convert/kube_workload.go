package convert

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// workload is an object that runs pods, during its translation into a job with one group.
type workload struct {
	*object
	// jobName is also the name of the group and of its security group.
	jobName string
	// batch is the spec of a Job, also within a CronJob.
	batch, podMetadata, pod *node
	labels                  map[string]string
	onHost, finite          bool
	replicas                int
	job, group              *block
	// ports holds the names of the group's ports by number, and portNumbers the containers' named ports.
	ports       map[int]string
	portNumbers map[string]int
	portNames   nameSet
	// readiness and liveness hold the checks.
	readiness, liveness []*block
	// volumes holds the pod's volumes and claim templates by name.
	volumes map[string]*node
	// mounts caches mountCounts.
	mounts map[string]int
	// claims holds the group's volume blocks by the name of the claim.
	claims map[string]*block
	// disk is the space in bytes that the containers request.
	disk float64
}

func (c *kubeNamespace) newWorkload(o *object, names nameSet) *workload {
	w := &workload{
		object: o, podMetadata: o.metadata, pod: o.spec, replicas: 1, labels: map[string]string{},
		ports: map[int]string{}, portNumbers: map[string]int{}, portNames: nameSet{}, volumes: map[string]*node{}, claims: map[string]*block{},
	}
	limit, holder := maxName-len("-999"), o.spec // the group's name is the prefix of host names
	switch o.kind {
	case "CronJob":
		limit, holder = maxParentName-len("-9"), o.spec.block("jobTemplate").block("spec")
		w.batch = holder
	case "Job":
		w.batch = holder
	}
	if o.kind != "Pod" {
		w.podMetadata, w.pod = holder.block("template").block("metadata"), holder.block("template").block("spec")
		holder.block("selector").ignore() // it must match the template
	}
	if len(w.pod.peek("containers").items()) == 0 {
		c.fail(o.root, "the %s has no containers; if it is a patch, convert the output of kubectl kustomize instead", o.kind)
	}
	w.jobName = names.add(dnsLabel(hashedName(o.name, limit)))
	w.onHost = c.isSet(w.pod.get("hostNetwork"))
	w.finite = w.batch != nil || o.kind == "Pod" && slices.Contains([]string{"Never", "OnFailure"}, w.pod.peek("restartPolicy").text())
	for _, label := range w.podMetadata.peek("labels").items() {
		w.labels[label.name] = label.text()
	}
	return w
}

func (c *kubeNamespace) declareJob(w *workload) {
	w.job = c.declare("job", w.jobName)
	if w.jobName != w.name {
		c.remark(Info, w.job, w.root, "the job is named %s, because the original name is invalid or in use", w.jobName)
	}
	if w.kind == "CronJob" {
		c.schedule(w)
	}
	w.group = w.job.add("group", w.jobName)
	switch {
	case w.finite:
		c.batchJob(w)
	case w.kind == "DaemonSet":
		w.job.setText("type", "system")
	case w.kind != "Pod":
		w.replicas = c.integer(w.spec.get("replicas"), 1)
		w.group.setInt("count", w.replicas)
	}
	if !w.finite { // a pod's containers restart without limit
		w.group.section("restart").setInt("attempts", 10)
		w.group.section("restart").setText("mode", "delay")
	}
	if w.kind == "StatefulSet" {
		ordered := w.spec.get("podManagementPolicy").text() != "Parallel"
		w.group.section("stateful").setText("order", map[bool]string{true: "ordered", false: "parallel"}[ordered])
	}
	c.podNetwork(w)
	c.placement(w)
	c.podVolumes(w)
	c.rollout(w)
	c.containers(w)
	for _, a := range w.podMetadata.peek("annotations").items() {
		if strings.Contains(strings.ToLower(a.name), "checksum") && c.annotation(w.podMetadata, a.name) != nil {
			w.group.setEntry("meta", validName(a.name, maxName), literal(a.text())) // a change replaces the instances
		}
	}
	if w.kind != "Pod" {
		w.podMetadata.get("name") // Kubernetes ignores both
		w.podMetadata.get("namespace")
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
	b, strategy := w.group.section("update"), cmp.Or(w.spec.block("strategy"), w.spec.block("updateStrategy"))
	ready := c.integer(w.spec.get("minReadySeconds"), 0)
	deadline := max(c.integer(w.spec.get("progressDeadlineSeconds"), 600), ready+2)
	b.setText("min_healthy_time", seconds(ready))
	b.setText("healthy_deadline", seconds(deadline-1))
	b.setText("progress_deadline", seconds(deadline))
	switch kind := strategy.get("type"); kind.text() {
	case "Recreate":
		b.setText("max_parallel", "100%")
		w.group.section("stateful").setText("order", "parallel") // an instance stops before its successor starts
		return
	case "OnDelete":
		c.drop(b, kind, "applying a new version replaces the instances")
	}
	rolling, share := strategy.block("rollingUpdate"), "1"
	if w.kind == "Deployment" {
		share = "25%"
	}
	unavailable := cmp.Or(rolling.get("maxUnavailable").text(), share)
	isZero := func(share string) bool { return strings.Trim(share, "0%") == "" }
	if !isZero(unavailable) {
		b.setText("max_parallel", unavailable)
	}
	if w.kind != "Deployment" {
		return
	}
	surge := cmp.Or(rolling.get("maxSurge").text(), share)
	claims := slices.ContainsFunc(w.pod.peek("volumes").items(), func(v *node) bool { return v.peek("persistentVolumeClaim") != nil })
	if !isZero(surge) && !claims && !w.onHost {
		b.setText("canary", surge)
		b.setText("promote", "healthy")
	} else if n := rolling.peek("maxSurge"); !isZero(surge) {
		c.remark(Info, b, cmp.Or(n, w.root), "an update stops an instance before it starts the replacement, because both would need its volumes or ports")
	}
}

// batchJob converts a Job, or a Pod that runs to completion.
func (c *kubeNamespace) batchJob(w *workload) {
	w.job.setText("type", "batch")
	parallelism := c.integer(w.batch.get("parallelism"), 1)
	w.replicas = c.integer(w.batch.get("completions"), parallelism)
	if w.replicas != 1 {
		w.group.setInt("count", w.replicas)
	}
	if parallelism == 0 {
		c.drop(w.group, w.batch.peek("parallelism"), "a job cannot be suspended, so it runs when it is applied")
	} else if parallelism < w.replicas {
		w.group.setInt("max_parallel", parallelism)
	}
	if n := w.batch.peek("suspend"); n != nil && !c.isSet(n) {
		n.used = true
	}
	if n := cmp.Or(w.batch.get("activeDeadlineSeconds"), w.pod.get("activeDeadlineSeconds")); n != nil {
		w.job.setText("max_run_time", seconds(c.integer(n, 0)))
	}
	restarts, replacements := 0, c.integer(w.batch.get("backoffLimit"), 6)
	if w.pod.get("restartPolicy").text() == "OnFailure" {
		restarts, replacements = replacements, 0
	} else if w.kind == "Pod" {
		replacements = 0
	}
	w.group.section("restart").setInt("attempts", restarts)
	w.group.section("restart").setText("interval", "24h")
	w.group.section("reschedule").setInt("attempts", replacements)
}

func (c *kubeNamespace) schedule(w *workload) {
	b, expression := w.job.section("schedule"), strings.TrimSpace(w.spec.get("schedule").text())
	zone := w.spec.get("timeZone").text()
	if prefix, rest, _ := strings.Cut(expression, " "); strings.Contains(prefix, "TZ=") {
		_, zone, _ = strings.Cut(prefix, "=")
		expression = rest
	}
	expression = cmp.Or(map[string]string{"@midnight": "@daily", "@annually": "@yearly"}[expression], expression)
	b.setList("cron", []string{strings.ReplaceAll(expression, "?", "*")})
	b.setText("time_zone", zone)
	b.setText("overlap", map[string]string{"Forbid": "skip", "Replace": "replace"}[w.spec.get("concurrencyPolicy").text()])
	b.setInt("keep", max(1, c.integer(w.spec.get("successfulJobsHistoryLimit"), 3), c.integer(w.spec.get("failedJobsHistoryLimit"), 1)))
	if c.isSet(w.spec.get("suspend")) {
		b.setExpr("paused", "true")
	}
	if n := w.spec.get("startingDeadlineSeconds"); n != nil {
		b.setText("catch_up", "none")
		c.remark(Info, b, n, "a run that is missed while no server is available is skipped, however short the outage")
	}
	c.metadata(w.job, w.spec.block("jobTemplate").block("metadata"))
}

func (c *kubeNamespace) podNetwork(w *workload) {
	b := w.group.section("network")
	if w.onHost {
		b.setText("mode", "host")
		c.note(b, w.pod.peek("hostNetwork"), "a group in the host's network cannot reach or resolve services on the tenant network")
	} else {
		b.add("attach", kubeNetwork)
		if w.kind == "Pod" || w.kind == "DaemonSet" || w.pod.peek("hostname") != nil {
			b.setText("hostname", cmp.Or(literal(w.pod.get("hostname").text()), w.podName().String()))
		}
	}
	for _, alias := range w.pod.blocks("hostAliases") {
		for _, name := range alias.texts("hostnames") {
			b.setEntry("extra_hosts", name, alias.get("ip").text())
		}
	}
	config := w.pod.block("dnsConfig")
	options := []string{"ndots:2"} // for SERVICE.NAMESPACE and INSTANCE.SERVICE
	for _, option := range config.blocks("options") {
		options = append(options, strings.TrimSuffix(option.get("name").text()+":"+option.get("value").text(), ":"))
	}
	dns := b.section("dns")
	dns.setList("servers", config.texts("nameservers"))
	dns.setList("searches", append([]string{c.name + ".berth", "berth"}, config.texts("searches")...))
	dns.setList("options", options)
}

// port returns the name of the group's port with a number, and declares the port on first use.
func (w *workload) port(number int, name string) string {
	if w.ports[number] == "" {
		w.ports[number] = w.portNames.add(dnsLabel(cmp.Or(name, "p"+strconv.Itoa(number))))
		w.group.section("network").add("port", w.ports[number]).setInt(map[bool]string{true: "static", false: "to"}[w.onHost], number)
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
