package nomad

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// program returns the image or the command of the task.
func (s *nomadScope) program() string {
	config := s.task.Peek("config")
	return s.withKnownValues(cmp.Or(config.Peek("image"), config.Peek("command")).Text())
}

var (
	fabioAddress    = regexp.MustCompile(`(?im)^[^#\n]*?proxy[._]addr(?:\nargs)? *[= ] *(\S+)`)
	fabioRestricted = regexp.MustCompile(`(?i)proxy[._]auth|clientca|registry[._]consul[._](kvpath|tagprefix)`)
	fabioBackend    = regexp.MustCompile(`(?i)registry[._]backend(\nargs)?[ =]+(file|static|custom)`)
)

// surveyProxy records whether the task is a proxy whose discovery a step replaces.
func (s *nomadScope) surveyProxy() {
	switch program := s.program(); {
	case translate.IsTraefik(program):
		settings := s.task.FlatText()
		elsewhere := !strings.Contains(strings.ToLower(settings), "providers") // in a file that is not in the job
		s.replacesDiscovery = (elsewhere || translate.DiscoveryProvider.MatchString(settings)) && !translate.ConsulKVProvider.MatchString(settings)
	case translate.FabioProgram.MatchString(program):
		s.replacesDiscovery = !fabioBackend.MatchString(s.task.FlatText())
	}
}

// proxyArgs returns the arguments of a task, which change if it is a proxy that discovers its routes.
func (s *nomadScope) proxyArgs(task *translate.Block, args []string) []string {
	if !s.replacesDiscovery {
		return args
	}
	settings := s.withKnownValues(s.task.FlatText())
	if translate.IsTraefik(s.program()) {
		if identity := s.task.Peek("identity"); identity.Peek("aud") == nil {
			s.Omit(translate.Info, task, identity, "Traefik no longer calls Nomad's API")
		}
		translate.AddRoutes(task, "empty", translate.NoRoutes)
		return s.FileProvider(task, s.task, args, settings)
	}
	s.Remark(translate.Step, task, s.task, "Fabio cannot see Berth's services, so do not run this task; convert each job that has urlprefix- tags, merge the load balancers that the conversions print, "+
		"and give that one a listener for each port of proxy.addr (%s); a port with a certificate source needs a tls block with secrets; berth get load_balancer shows the routes in place of Fabio's UI",
		cmp.Or(translate.Submatch(fabioAddress, settings), ":9999"))
	if fabioRestricted.MatchString(settings) {
		s.Note(task, s.task, "a load balancer has no authentication, client certificates or routes from Consul's keys, and only tags with the prefix urlprefix- are converted")
	}
	return args
}
