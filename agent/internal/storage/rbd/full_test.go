package rbd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
)

func TestCheckNotFull(t *testing.T) {
	for flags, want := range map[string]string{
		"hashpspool":                        "",
		"hashpspool,nearfull,backfillfull":  "",
		"hashpspool,full,selfmanaged_snaps": "one of its disks is full",
		"hashpspool,full,full_quota":        "quota",
	} {
		err := checkNotFull([]poolFlags{{"other", "full"}, {"rbd", flags}}, "rbd")
		if problem.Is(err, problem.Exhausted) != (want != "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", flags, err, want)
		}
	}
}
