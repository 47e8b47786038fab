package apply_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestFixedAddressesAreCheckedAgainstDeclaredSubnets(t *testing.T) {
	c := newCluster(t)
	for _, step := range []struct {
		subnet, address string
		refused         bool
	}{
		{"10.20.1.0/24", "10.20.3.9", true}, // the network is new
		{"10.20.1.0/24", "10.20.1.9", false},
		{"10.20.0.0/22", "10.20.4.9", true},
		{"10.20.0.0/22", "10.20.0.1", true},
		{"10.20.0.0/22", "10.20.3.9", false},
	} {
		_, err := c.try(enableOVN+fmt.Sprintf(`network "shop" { subnets = [%q] }
job "web" {
  group "g" {
    network {
      attach "shop" { address = %q }
    }
    task "t" {
      driver = "exec"
      config { command = "/bin/true" }
    }
  }
}`, step.subnet, step.address), false)
		if (err != nil) != step.refused || err != nil && !strings.Contains(err.Error(), "address "+step.address) {
			t.Fatalf("%+v: %v", step, err)
		}
		t.Log(err)
	}
}
