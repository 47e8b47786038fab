package bmc

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/stmcginnis/gofish/common"
	"github.com/stmcginnis/gofish/redfish"

	"github.com/berthd/berth/problem"
)

// sensors returns the sensors of every chassis, skipping resources that cannot be read.
func (p *redfishConn) sensors(ctx context.Context) (sensors []Sensor, err error) {
	if _, err := p.system(ctx); err != nil {
		return nil, err
	}
	enclosures, err := p.api.Service.Chassis()
	for _, chassis := range enclosures {
		sensors = append(sensors, chassisSensors(chassis)...)
	}
	if len(sensors) == 0 && err != nil {
		return nil, problem.New(problem.Unsupported, "", "%.200q", err.Error())
	}
	slices.SortStableFunc(sensors, func(a, b Sensor) int { return cmp.Compare(a.Name, b.Name) })
	return sensors, ctx.Err()
}

// chassisSensors prefers the Thermal and Power resources, which take two requests, to the newer
// Sensors collection, which takes one request per sensor.
func chassisSensors(chassis *redfish.Chassis) (sensors []Sensor) {
	add := func(name string, value float32, unit string, status common.Status) {
		health := cmp.Or(strings.ToLower(string(status.Health)), "unknown")
		sensors = append(sensors, Sensor{Name: name, Value: float64(value), Unit: unit, Status: health})
	}
	if thermal, err := chassis.Thermal(); err == nil && thermal != nil {
		for _, t := range thermal.Temperatures {
			add(t.Name, t.ReadingCelsius, "degrees C", t.Status)
		}
		for _, f := range thermal.Fans {
			add(f.Name, float32(f.Reading), string(f.ReadingUnits), f.Status)
		}
	}
	if power, err := chassis.Power(); err == nil && power != nil {
		for _, v := range power.Voltages {
			add(v.Name, v.ReadingVolts, "Volts", v.Status)
		}
		for _, c := range power.PowerControl {
			add(c.Name, c.PowerConsumedWatts, "Watts", common.Status{Health: cmp.Or(c.Status.Health, common.OKHealth)})
		}
	}
	if len(sensors) == 0 {
		all, _ := chassis.Sensors()
		for _, s := range all {
			add(s.Name, s.Reading, s.ReadingUnits, s.Status)
		}
	}
	return sensors
}

// events reads the system event log, which vendors attach to the system or to its manager.
func (p *redfishConn) events(ctx context.Context) ([]Event, error) {
	system, err := p.system(ctx)
	if err != nil {
		return nil, err
	}
	services, _ := system.LogServices()
	managers, _ := system.ManagedBy()
	for _, manager := range managers {
		more, _ := manager.LogServices()
		services = append(services, more...)
	}
	if len(services) == 0 {
		return nil, cmp.Or(ctx.Err(), error(problem.New(problem.Unsupported, "", "the system has no log service")))
	}
	sel := max(0, slices.IndexFunc(services, func(s *redfish.LogService) bool {
		return s.LogEntryType == redfish.SELLogEntryTypes || strings.EqualFold(s.ID, "sel")
	}))
	entries, err := services[sel].Entries()
	if _, partial := errors.AsType[*common.CollectionError](err); err != nil && (!partial || len(entries) == 0) {
		return nil, httpProblem(err)
	}
	events := make([]Event, len(entries))
	for i, entry := range entries {
		created, _ := time.Parse(time.RFC3339, entry.Created)
		events[i] = Event{ID: entry.ID, Time: created, Severity: strings.ToLower(string(entry.Severity)), Message: entry.Message}
	}
	slices.SortFunc(events, func(a, b Event) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(len(a.ID), len(b.ID)), cmp.Compare(a.ID, b.ID))
	})
	return events, nil
}
