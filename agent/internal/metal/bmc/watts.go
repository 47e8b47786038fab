package bmc

import (
	"context"
)

// Watts returns the power that the whole machine draws, or nil if the BMC does not measure it.
func (c *Client) Watts(ctx context.Context) (watts *float64, err error) {
	err = c.do(ctx, "read the power consumption", commandTimeout, func(ctx context.Context) (err error) {
		watts, err = c.proto.watts(ctx)
		return err
	})
	return watts, err
}

// watts uses DCMI, which a BMC may lack or have switched off.
func (p *ipmi) watts(ctx context.Context) (*float64, error) {
	reading, err := p.session.GetDCMIPowerReading(ctx)
	switch {
	case isResponseError(err):
		return nil, nil
	case err != nil:
		return nil, completionError(err)
	case !reading.PowerMeasurementActive:
		return nil, nil
	}
	return new(float64(reading.CurrentPower)), nil
}

// watts reads the chassis of the system. It does not guess among several, because an enclosure's reading includes
// other machines.
func (p *redfishConn) watts(ctx context.Context) (*float64, error) {
	system, err := p.get(ctx, p.systemPath)
	if err != nil {
		return nil, err
	}
	links := system.child("Links").list("Chassis")
	if len(links) == 0 {
		if links, err = p.members(ctx, p.root.link("Chassis")); err != nil || len(links) != 1 {
			return nil, err
		}
	}
	r := &sensorReader{redfishConn: p}
	chassis := r.read(ctx, links[0].id())
	for _, control := range r.read(ctx, chassis.link("Power")).list("PowerControl") {
		if watts := control.number("PowerConsumedWatts"); watts != nil {
			return watts, nil
		}
	}
	return r.read(ctx, chassis.link("EnvironmentMetrics")).child("PowerWatts").number("Reading"), r.fatal
}
