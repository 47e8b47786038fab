package convert

import (
	"strings"
	"testing"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

func mustConvert(t *testing.T, src string) *Result {
	t.Helper()
	r, err := Convert(t.Context(), []byte(src), translate.Options{Dir: t.TempDir()})
	if err == nil {
		err = r.Invalid
	}
	if err != nil {
		t.Fatalf("%s: %v", src, err)
	}
	return r
}

func TestServicesThatFabioIgnoresGetNoRoute(t *testing.T) {
	for _, tag := range []string{"urlprefix-/a", "urlprefix-/a auth=basic", "urlprefix-:22 proto=tcp"} {
		for settings, reason := range map[string]string{
			tcpCheck + "provider = \"nomad\"\n":  "reads only Consul's services",
			tcpCheck + "provider = var.p\n":      "reads only Consul's services",
			"":                                   "without a check",
			tcpCheck + "provider = \"consul\"\n": "",
		} {
			r := mustConvert(t, "variable \"p\" { default = \"nomad\" }\n"+strings.Replace(taggedJob(tag), tcpCheck, settings, 1))
			if routed := r.Count(translate.Step) > 0 || strings.Contains(string(r.Spec), "#lb|"); routed != (reason == "") || !strings.Contains(formatNotes(r), reason) {
				t.Errorf("%s with %q: routed = %t:\n%s", tag, settings, routed, r.Spec)
			}
		}
	}
}

func TestEachTaskLearnsItsDynamicPorts(t *testing.T) {
	task := func(name, settings string) string {
		return "task \"" + name + "\" {\ndriver = \"exec\"\nconfig { command = \"/bin/run\" }\n" + settings + "\n}\n"
	}
	const own = "resources {\nnetwork {\nport \"db\" {}\n}\n}"
	r := mustConvert(t, "job \"j\" {\ngroup \"g\" {\nnetwork {\nport \"web\" {}\n}\n"+
		task("a", own)+task("b", own)+task("c", `env { PEER = "${NOMAD_ADDR_web}" }`)+"}\n}")
	for i, want := range [][2]string{{"${BERTH_PORT_DB}", "${BERTH_PORT_WEB}"}, {"${BERTH_PORT_DB_2}", "${BERTH_PORT_WEB}"}, {}} {
		env := r.Job.GetGroups()[0].GetTasks()[i].GetEnv()
		if got := [2]string{env["NOMAD_PORT_db"], env["NOMAD_PORT_web"]}; got != want {
			t.Errorf("task %d: got %q, want %q", i, got, want)
		}
	}
}

func TestRepeatedHCL1AttributeHasItsLastValue(t *testing.T) {
	c := behaviourCase{input: "count = 2\ncount = 3", has: "count = 3"}
	c.check(t, dockerJob(c.input, "", "redis:7", ""))
}

func TestLongVolumeNamesStayDistinct(t *testing.T) {
	long := strings.Repeat("v", translate.MaxName)
	for _, src := range []string{
		project("volumes: [\""+long+"1:/a\", \""+long+"2:/b\"]") + "volumes: {" + long + "1: {}, " + long + "2: {}}",
		dockerJob("", "", "redis:7", `mounts = [{source = "`+long+`1", target = "/a"}, {source = "`+long+`2", target = "/b"}]`),
	} {
		sources := map[string]bool{}
		for _, volume := range mustConvert(t, src).Job.GetGroups()[0].GetVolumes() {
			if strings.Contains(volume.GetSource(), "vvv") {
				sources[volume.GetSource()] = true
			}
		}
		if len(sources) != 2 {
			t.Errorf("%s\ngot the volumes %v, want two", src, sources)
		}
	}
}
