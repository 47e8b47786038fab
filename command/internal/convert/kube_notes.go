package convert

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

const noKubernetesAPI = "tasks have no Kubernetes API, so a program that calls it fails"

// otherKinds explains the built-in kinds that are not converted.
var otherKinds = map[string]alternative{
	"ServiceAccount":     {Info, "tasks get no token; for a JWT, add an identity block"},
	"Role":               {Differs, noKubernetesAPI},
	"ClusterRole":        {Differs, noKubernetesAPI},
	"RoleBinding":        {Info, "tasks have no service accounts"},
	"ClusterRoleBinding": {Info, "tasks have no service accounts"},
	"PersistentVolume":   {Step, "its claim becomes an empty volume, to which you copy the data"},
	"StorageClass":       {Step, "declare a storage_pool, and set pool in the volumes"},
	"IngressClass":       {Info, "a load_balancer serves the routes"},
	"PriorityClass":      {Step, "set priority in the jobs, from 1 to 100"},
	"ResourceQuota":      {Step, "set the quota with berth namespace apply"},
	"LimitRange":         {Step, "declare limits for the namespace"},
	"PodSecurityPolicy":  {Step, "declare limits for the namespace"},
}

// otherFields explains the fields that are not converted, by name.
var otherFields = map[string]alternative{
	"automountServiceAccountToken": {Info, "tasks get no token"},
	"serviceAccount":               {Info, "tasks have no service accounts"},
	"serviceAccountName":           {Info, "tasks have no service accounts"},
	"enableServiceLinks":           {Differs, "tasks get no NAME_SERVICE_HOST variables; use the service's name"},
	"revisionHistoryLimit":         {Info, "the servers decide how many versions are kept"},
	"ttlSecondsAfterFinished":      {Info, "the servers decide when a finished job is deleted"},
	"terminationMessagePath":       {Info, "use berth logs"},
	"terminationMessagePolicy":     {Info, "use berth logs"},
	"fsGroupChangePolicy":          {Info, "the owners of a volume's files are never changed"},
	"runAsNonRoot":                 {Info, "the image's user is not checked; set user"},
	"seLinuxOptions":               {Info, "containers have no SELinux labels"},
	"priorityClassName":            {Step, "set priority in the job, from 1 to 100"},
	"storageClassName":             {Step, `the volume is in the pool "local"; set pool to choose another`},
	"ingressClassName":             {Info, "a load_balancer serves the routes"},
	"appProtocol":                  {Info, "services have no application protocol"},
	"externalTrafficPolicy":        {Differs, "instances see the load balancer's address as the client's"},
	"postStart":                    {Differs, "add the command to the entrypoint, or run it in a poststart task"},
	"preStop":                      {Differs, "the task gets only kill_signal"},
	"hostPort":                     {Differs, "a tenant network publishes no ports on the node; add a load_balancer or a floating_ip"},
	"tolerationSeconds":            {Info, "see on_disconnect"},
	"stdinOnce":                    {Info, "nothing can attach to standard input"},
}

// impliedFields holds the values, by field, that Berth has without a setting.
var impliedFields = map[string][]string{
	"automountServiceAccountToken": {"false"}, "enableServiceLinks": {"false"}, "shareProcessNamespace": {"false"},
	"runAsNonRoot": {"false"}, "hostUsers": {"true"}, "procMount": {"Default"}, "stdinOnce": {"false"}, "immutable": {"false"}, "paused": {"false"},
	"serviceAccount": {"default"}, "serviceAccountName": {"default"}, "schedulerName": {"default-scheduler"},
	"dnsPolicy": {"ClusterFirst", "ClusterFirstWithHostNet"}, "restartPolicy": {"Always"}, "volumeMode": {"Filesystem"},
	"terminationMessagePath": {"/dev/termination-log"}, "terminationMessagePolicy": {"File"}, "mountPropagation": {"None"},
	"sessionAffinity": {"None"}, "internalTrafficPolicy": {"Cluster"}, "externalTrafficPolicy": {"Cluster"},
	"ipFamilyPolicy": {"SingleStack"}, "ipFamilies": {"IPv4"}, "partition": {"0"}, "whenDeleted": {"Retain"}, "whenScaled": {"Retain"},
}

// bookkeeping matches the annotations that only deployment tools read.
var bookkeeping = regexp.MustCompile(`^(meta\.helm\.sh/|helm\.sh/|kubectl\.kubernetes\.io/|deployment\.kubernetes\.io/|argocd\.argoproj\.io/)`)

// finish reports the fields of a converted object that were not used.
func (c *kube) finish(b *block, o *object) {
	o.root.used = true
	if hook := o.metadata.peek("annotations").peek("helm.sh/hook"); hook != nil && (o.kind == "Job" || o.kind == "Pod") {
		c.note(b, hook, "the job runs when it is applied or changed, concurrently with the others")
	}
	c.metadata(b, o.metadata)
	c.serverFields(b, o.root.peek("status"))
	c.reportFields(b, o.root)
}

// metadata reports the labels and annotations of an object or a template.
func (c *kube) metadata(b *block, n *node) {
	const unused = "labels and annotations are not copied; selectors are resolved among the converted objects"
	if labels := n.block("labels"); len(labels.items()) > 0 {
		labels.ignore()
		c.once(Info, b, labels, unused)
	}
	for _, a := range n.entries("annotations") {
		if bookkeeping.MatchString(a.name) {
			c.once(Info, b, a, unused)
		} else if !c.noted[a.path] {
			c.omit(Info, b, a, "no controller reads annotations")
		}
	}
	for _, name := range []string{"uid", "resourceVersion", "generation", "creationTimestamp", "managedFields", "selfLink"} {
		c.serverFields(b, n.peek(name))
	}
}

// annotation returns an annotation that the caller converts or reports.
func (c *kube) annotation(metadata *node, name string) *node {
	n := metadata.block("annotations").get(name)
	if n != nil {
		c.noted[n.path] = true
	}
	return n
}

func (c *kube) serverFields(b *block, n *node) {
	if n.ignore(); n != nil && !isImplied(n) {
		c.once(Info, b, n, "status and the other fields that the API server sets are not copied")
	}
}

// isImplied reports whether a field is empty, or has only values that need no setting.
func isImplied(n *node) bool {
	if n.kind == scalarNode {
		return n.text() == "" || slices.Contains(impliedFields[n.name], n.text())
	}
	return !slices.ContainsFunc(n.children, func(child *node) bool { return !isImplied(child) })
}

// reportFields reports every unused field below n.
func (c *kube) reportFields(b *block, n *node) {
	for _, child := range n.items() {
		switch {
		case child.used:
			c.reportFields(b, child)
		case isImplied(child):
			child.ignore()
		default:
			reason := cmp.Or(otherFields[child.name], alternative{Differs, "Berth has no equivalent"})
			child.ignore()
			relative := *child
			relative.name = strings.TrimPrefix(strings.TrimPrefix(child.path, n.path), ".")
			if n.name != "" && !strings.Contains(n.name, "/") && n.name != "spec" {
				relative.name = strings.Replace(n.name+"."+relative.name, ".[", "[", 1)
			}
			c.omit(reason.kind, b, &relative, "%s", reason.text)
		}
	}
}
