package kube

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

const noKubernetesAPI = "tasks have no Kubernetes API, so a program that calls it fails"

// otherKinds explains the built-in kinds that are not converted.
var otherKinds = map[string]translate.Alternative{
	"ServiceAccount":     {Kind: translate.Info, Text: "tasks get no token; for a JWT, add an identity block"},
	"Role":               {Kind: translate.Differs, Text: noKubernetesAPI},
	"ClusterRole":        {Kind: translate.Differs, Text: noKubernetesAPI},
	"RoleBinding":        {Kind: translate.Info, Text: "tasks have no service accounts"},
	"ClusterRoleBinding": {Kind: translate.Info, Text: "tasks have no service accounts"},
	"PersistentVolume":   {Kind: translate.Step, Text: "its claim becomes an empty volume, to which you copy the data"},
	"StorageClass":       {Kind: translate.Step, Text: "declare a storage_pool, and set pool in the volumes"},
	"IngressClass":       {Kind: translate.Info, Text: "a load_balancer serves the routes"},
	"PriorityClass":      {Kind: translate.Step, Text: "set priority in the jobs, from 1 to 100"},
	"ResourceQuota":      {Kind: translate.Step, Text: "set the quota with berth namespace apply"},
	"LimitRange":         {Kind: translate.Step, Text: "declare limits for the namespace"},
	"PodSecurityPolicy":  {Kind: translate.Step, Text: "declare limits for the namespace"},
}

// otherFields explains the fields that are not converted, by name.
var otherFields = map[string]translate.Alternative{
	"automountServiceAccountToken": {Kind: translate.Info, Text: "tasks get no token"},
	"serviceAccount":               {Kind: translate.Info, Text: "tasks have no service accounts"},
	"serviceAccountName":           {Kind: translate.Info, Text: "tasks have no service accounts"},
	"enableServiceLinks":           {Kind: translate.Differs, Text: "tasks get no NAME_SERVICE_HOST variables; use the service's name"},
	"revisionHistoryLimit":         {Kind: translate.Info, Text: "the servers decide how many versions are kept"},
	"ttlSecondsAfterFinished":      {Kind: translate.Info, Text: "the servers decide when a finished job is deleted"},
	"terminationMessagePath":       {Kind: translate.Info, Text: "use berth logs"},
	"terminationMessagePolicy":     {Kind: translate.Info, Text: "use berth logs"},
	"fsGroupChangePolicy":          {Kind: translate.Info, Text: "the owners of a volume's files are never changed"},
	"runAsNonRoot":                 {Kind: translate.Info, Text: "the image's user is not checked; set user"},
	"seLinuxOptions":               {Kind: translate.Info, Text: "containers have no SELinux labels"},
	"priorityClassName":            {Kind: translate.Step, Text: "set priority in the job, from 1 to 100"},
	"storageClassName":             {Kind: translate.Step, Text: `the volume is in the default pool; set pool to choose another`},
	"ingressClassName":             {Kind: translate.Info, Text: "a load_balancer serves the routes"},
	"appProtocol":                  {Kind: translate.Info, Text: "services have no application protocol"},
	"externalTrafficPolicy":        {Kind: translate.Differs, Text: "instances see the load balancer's address as the client's"},
	"postStart":                    {Kind: translate.Differs, Text: "add the command to the entrypoint, or run it in a poststart task"},
	"preStop":                      {Kind: translate.Differs, Text: "the task gets only kill_signal"},
	"hostPort":                     {Kind: translate.Differs, Text: "a tenant network publishes no ports on the node; add a load_balancer or a floating_ip"},
	"tolerationSeconds":            {Kind: translate.Info, Text: "see on_disconnect"},
	"stdinOnce":                    {Kind: translate.Info, Text: "nothing can attach to standard input"},
}

// impliedFields holds the values, by field, that Berth has without a setting.
var impliedFields = map[string][]string{
	"automountServiceAccountToken": {"false"}, "enableServiceLinks": {"false"},
	"runAsNonRoot": {"false"}, "procMount": {"Default"}, "stdinOnce": {"false"}, "immutable": {"false"}, "paused": {"false"},
	"serviceAccount": {"default"}, "serviceAccountName": {"default"}, "schedulerName": {"default-scheduler"},
	"dnsPolicy": {"ClusterFirst", "ClusterFirstWithHostNet"}, "restartPolicy": {"Always"}, "volumeMode": {"Filesystem"},
	"terminationMessagePath": {"/dev/termination-log"}, "terminationMessagePolicy": {"File"}, "mountPropagation": {"None"},
	"sessionAffinity": {"None"}, "internalTrafficPolicy": {"Cluster"}, "externalTrafficPolicy": {"Cluster"},
	"ipFamilyPolicy": {"SingleStack"}, "ipFamilies": {"IPv4"}, "partition": {"0"}, "whenDeleted": {"Retain"}, "whenScaled": {"Retain"},
}

// bookkeeping matches the annotations that only deployment tools read.
var bookkeeping = regexp.MustCompile(`^(meta\.helm\.sh/|helm\.sh/|kubectl\.kubernetes\.io/|deployment\.kubernetes\.io/|argocd\.argoproj\.io/)`)

// finish reports the fields of a converted object that were not used.
func (c *kube) finish(b *translate.Block, o *object) {
	o.root.Used = true
	if hook := o.metadata.Peek("annotations").Peek("helm.sh/hook"); hook != nil && (o.kind == "Job" || o.kind == "Pod") {
		c.Note(b, hook, "the job runs when it is applied or changed, concurrently with the others")
	}
	c.metadata(b, o.metadata)
	c.serverFields(b, o.root.Peek("status"))
	c.reportFields(b, o.root)
}

// metadata reports the labels and annotations of an object or a template.
func (c *kube) metadata(b *translate.Block, n *translate.Node) {
	const unused = "labels and annotations are not copied; selectors are resolved among the converted objects"
	if labels := n.Block("labels"); len(labels.Items()) > 0 {
		labels.Ignore()
		c.Once(translate.Info, b, labels, unused)
	}
	for _, a := range n.Entries("annotations") {
		if bookkeeping.MatchString(a.Name) {
			c.Once(translate.Info, b, a, unused)
		} else if !c.Noted[a.Path] {
			c.Omit(translate.Info, b, a, "no controller reads annotations")
		}
	}
	for _, name := range []string{"uid", "resourceVersion", "generation", "creationTimestamp", "managedFields", "selfLink"} {
		c.serverFields(b, n.Peek(name))
	}
}

// annotation returns an annotation that the caller converts or reports.
func (c *kube) annotation(metadata *translate.Node, name string) *translate.Node {
	n := metadata.Block("annotations").Get(name)
	if n != nil {
		c.Noted[n.Path] = true
	}
	return n
}

func (c *kube) serverFields(b *translate.Block, n *translate.Node) {
	if n.Ignore(); n != nil && !isImplied(n) {
		c.Once(translate.Info, b, n, "status and the other fields that the API server sets are not copied")
	}
}

// isImplied reports whether a field is empty, or has only values that need no setting.
func isImplied(n *translate.Node) bool {
	if n.Kind == translate.ScalarNode {
		return n.Text() == "" || slices.Contains(impliedFields[n.Name], n.Text())
	}
	return !slices.ContainsFunc(n.Children, func(child *translate.Node) bool { return !isImplied(child) })
}

// reportFields reports every unused field below n.
func (c *kube) reportFields(b *translate.Block, n *translate.Node) {
	for _, child := range n.Items() {
		switch {
		case child.Used:
			c.reportFields(b, child)
		case isImplied(child):
			child.Ignore()
		default:
			reason := cmp.Or(otherFields[child.Name], translate.Alternative{Kind: translate.Differs, Text: "Berth has no equivalent"})
			child.Ignore()
			relative := *child
			relative.Name = strings.TrimPrefix(strings.TrimPrefix(child.Path, n.Path), ".")
			if n.Name != "" && !strings.Contains(n.Name, "/") && n.Name != "spec" {
				relative.Name = strings.Replace(n.Name+"."+relative.Name, ".[", "[", 1)
			}
			c.Omit(reason.Kind, b, &relative, "%s", reason.Text)
		}
	}
}
