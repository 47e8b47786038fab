package fabric

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/fleet/place"
)

// maxSwitchName leaves room for the suffix of several leaves.
const maxSwitchName = place.MaxName - len("+000000")

// lldpOutput is the output of lldpctl -f json0, in which every element is a list.
type lldpOutput struct {
	LLDP []struct {
		Interface []struct {
			Name    string
			Chassis []lldpChassis
		}
	}
}

type lldpChassis struct {
	ID, Name   []struct{ Value string }
	Capability []struct {
		Type    string
		Enabled bool
	}
}

// probeLLDP returns the links of the NICs, also with an error.
func probeLLDP(ctx context.Context, run runner, nics map[string]NIC, last links) (links, error) {
	out, err := run(ctx, "lldpctl", "-f", "json0")
	if errors.Is(err, exec.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return last, err
	}
	switches, err := parseLLDP(out)
	if err != nil {
		return last, err
	}
	all := links{}
	for name, nic := range nics {
		if nic.Up {
			all[name] = last[name].update(link{SpeedMbit: nic.SpeedMbit, Switch: switches[name]})
		} else if l, known := last[name]; known {
			all[name] = l
		}
	}
	return all, nil
}

// parseLLDP returns the names of the switches by interface. It omits an interface whose switch is ambiguous.
func parseLLDP(out string) (map[string]string, error) {
	var parsed lldpOutput
	if err := json.Unmarshal([]byte(out), &parsed); err != nil {
		return nil, fmt.Errorf("unexpected output of lldpctl: %w", err)
	}
	neighbours := map[string][]lldpChassis{}
	for _, list := range parsed.LLDP {
		for _, i := range list.Interface {
			neighbours[i.Name] = append(neighbours[i.Name], i.Chassis...)
		}
	}
	switches := map[string]string{}
	for nic, all := range neighbours {
		if slices.ContainsFunc(all, lldpChassis.bridges) { // some switches forward the announcements of other hosts
			all = slices.DeleteFunc(all, func(c lldpChassis) bool { return !c.bridges() })
		}
		// A switch appears once for each protocol that it speaks.
		if len(all) > 0 && !slices.ContainsFunc(all, func(c lldpChassis) bool { return c.name() != all[0].name() }) {
			switches[nic] = all[0].name()
		}
	}
	return switches, nil
}

func (c lldpChassis) bridges() bool {
	for _, capability := range c.Capability {
		if capability.Type == "Bridge" && capability.Enabled {
			return true
		}
	}
	return false
}

// name returns the system's name, or its chassis ID if the name is missing, unusable or a default that many switches have.
func (c lldpChassis) name() string {
	for _, field := range slices.Concat(c.Name, c.ID) {
		name := strings.Join(strings.Fields(field.Value), "-")
		host, _, _ := strings.Cut(strings.ToLower(name), ".")
		generic := slices.Contains([]string{"", "localhost", "switch", "sonic", "cumulus"}, host)
		if !generic && len(name) <= maxSwitchName && place.CheckName(name) == nil {
			return name
		}
	}
	return ""
}
