package accel

import (
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"
)

func TestRemedyFitsCause(t *testing.T) {
	host := func(cpuinfo string) fstest.MapFS { return fstest.MapFS{"proc/cpuinfo": {Data: []byte(cpuinfo)}} }
	missing := func(root fs.FS) Result { return openFailure(fs.ErrNotExist, root) }
	for want, got := range map[string]Result{
		"run modprobe kvm_intel":       missing(host("flags\t: fpu vmx hypervisor\nvmx flags\t: ept\n")),
		"run modprobe kvm_amd":         missing(host("flags\t: fpu svm\n")),
		"enable nested virtualization": missing(host("flags\t: fpu hypervisor\n")),
		"enable VT-x or AMD-V":         missing(host("flags\t: fpu\n")),
		"look for KVM's errors":        missing(host("Features\t: fp asimd\n")),
		"pass /dev/kvm":                missing(fstest.MapFS{"sys/class/misc/kvm/dev": {}}),
		"run it as root":               openFailure(fs.ErrPermission, host("")),
		"stop the other hypervisor":    evaluate(sample{Error: "creating a VM: device or resource busy", Busy: true}, nil),
		"reduce the host's load":       evaluate(sample{}, errTimeout),
		"enable nested":                evaluate(sample{Emulated: 200006}, nil),
		"look for":                     evaluate(sample{Error: "setting up a vCPU: invalid argument"}, nil),
	} {
		if got.OK || got.Reason == "" || !strings.HasPrefix(got.Remedy, want) {
			t.Errorf("got %+v, want the remedy %q", got, want)
		}
	}
}
