package bmc

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// insertTimeout allows for a BMC that downloads the whole image before it responds.
	insertTimeout = 3 * time.Minute
	// attachWait is how long a BMC may take to report an accepted image as inserted.
	attachWait = time.Minute
	// maxDrives is the number of virtual drives that are tried.
	maxDrives = 4

	insertAction, ejectAction = "#VirtualMedia.InsertMedia", "#VirtualMedia.EjectMedia"
)

// InsertMedia ejects all virtual CDs and inserts an ISO image. urls are alternatives for the same
// image, best first. It returns the drive's path once the BMC reports the image as inserted.
func (c *Client) InsertMedia(ctx context.Context, urls ...string) (drive string, err error) {
	const operation = "insert virtual media"
	p, ok := c.proto.(*redfishConn)
	if !ok {
		return "", c.wrapError(operation, errNeedsRedfish())
	}
	err = c.do(ctx, operation, insertTimeout, func(ctx context.Context) (err error) {
		drive, err = p.insertMedia(ctx, urls)
		return err
	})
	for deadline := time.Now().Add(attachWait); err == nil; err = delay.Sleep(ctx, time.Second) {
		var r resource
		err = c.do(ctx, operation, commandTimeout, func(ctx context.Context) (err error) {
			r, err = p.get(ctx, drive)
			return err
		})
		if err != nil || !r.is("Inserted", "false") {
			return drive, err
		}
		if time.Now().After(deadline) {
			return "", c.wrapError(operation, problem.New(problem.Timeout, "", "the BMC accepted the image, but reports an empty drive").
				WithRemedy("check that the BMC can download %s", urls[0]))
		}
	}
	return "", err
}

// EjectMedia ejects the virtual CDs whose URL contains name.
func (c *Client) EjectMedia(ctx context.Context, name string) error {
	const operation = "eject virtual media"
	p, ok := c.proto.(*redfishConn)
	if !ok {
		return c.wrapError(operation, errNeedsRedfish())
	}
	return c.do(ctx, operation, commandTimeout, func(ctx context.Context) error {
		drives, err := p.drives(ctx)
		for _, drive := range drives {
			if image := drive.text("Image", "ImageName"); drive.loaded() && (image == "" || strings.Contains(image, name)) {
				ejectErr := p.eject(ctx, drive) // try every drive
				err = cmp.Or(err, ejectErr)
			}
		}
		return err
	})
}

func (r resource) loaded() bool { return r.is("Inserted", "true") || r.text("Image") != "" }

// drives returns the virtual CD drives of the system or, before Redfish 2020.3, of its managers.
// Drives with an insert action come first, because the others may be reserved for the web console.
func (p *redfishConn) drives(ctx context.Context) ([]resource, error) {
	system, err := p.system(ctx)
	if err != nil {
		return nil, err
	}
	drives, err := p.drivesOf(ctx, system)
	if len(drives) == 0 && err == nil {
		var managers []resource
		managers, err = p.managers(ctx, system)
		for i := 0; i < len(managers) && len(drives) == 0 && err == nil; i++ {
			drives, err = p.drivesOf(ctx, managers[i])
		}
	}
	if len(drives) == 0 && err == nil {
		err = problem.New(problem.Unsupported, "", "the BMC has no virtual CD drive").
			WithRemedy("enable virtual media on the BMC, which may need a license, or boot with PXE")
	}
	rank := func(r resource) int { return -min(1, len(r.child("Actions", insertAction))) }
	slices.SortStableFunc(drives, func(a, b resource) int { return cmp.Compare(rank(a), rank(b)) })
	return drives, err
}

func (p *redfishConn) drivesOf(ctx context.Context, owner resource) ([]resource, error) {
	all, err := p.collection(ctx, owner.link("VirtualMedia"))
	return slices.DeleteFunc(all, func(r resource) bool {
		kinds := r.texts("MediaTypes")
		return len(kinds) > 0 && !slices.Contains(kinds, "CD") && !slices.Contains(kinds, "DVD")
	}), err
}

func (p *redfishConn) eject(ctx context.Context, drive resource) error {
	if target := drive.child("Actions", ejectAction).text("target"); target != "" {
		return p.post(ctx, drive, target, document{})
	}
	forms := []document{{"Image": nil, "Inserted": false}, {"Image": nil}} // Inserted is read-only on iLO 4
	return firstAccepted(forms, func(form document) error { return p.patch(ctx, drive, form) })
}

func (p *redfishConn) insertMedia(ctx context.Context, urls []string) (path string, err error) {
	drives, err := p.drives(ctx)
	if err != nil {
		return "", err
	}
	for _, drive := range drives {
		if drive.loaded() { // the firmware could boot any of them
			if err := p.eject(ctx, drive); err != nil && !isFinal(err) {
				return "", err
			}
		}
	}
	err = firstAccepted(drives[:min(len(drives), maxDrives)], func(listed resource) error {
		drive, err := p.get(ctx, listed.path) // ejecting changes its ETag and actions
		if err != nil {
			return err
		}
		path = drive.path
		action := drive.child("Actions", insertAction)
		forms := insertForms(urls, action, p.parameters(ctx, action))
		if len(forms) == 0 {
			return problem.New(problem.Unsupported, "", "the BMC reads virtual media neither by HTTP nor by HTTPS").WithRemedy("boot with PXE")
		}
		return firstAccepted(forms, func(form document) error {
			if target := action.text("target"); target != "" {
				return p.post(ctx, drive, target, form)
			}
			return p.patch(ctx, drive, form)
		})
	})
	return path, err
}

// insertForms returns the requests that insert an image, best first. The first has the parameters
// that the BMC advertises as required. Some BMCs reject optional parameters and others require
// them without notice, so each further form adds some.
func insertForms(urls []string, action document, parameters []document) (forms []document) {
	protocols := action.allowed("TransferProtocolType")
	var required []string
	if action == nil { // a PATCH has no defaults
		required = []string{"Inserted", "WriteProtected"}
	}
	for _, parameter := range parameters {
		if parameter.is("Required", "true") {
			required = append(required, parameter.text("Name"))
		}
		if allowed := parameter.texts("AllowableValues"); parameter.is("Name", "TransferProtocolType") && len(allowed) > 0 {
			protocols = allowed
		}
	}
	for _, url := range urls {
		scheme, _, _ := strings.Cut(url, ":")
		if scheme = strings.ToUpper(scheme); len(protocols) > 0 && !slices.Contains(protocols, scheme) {
			continue
		}
		values := document{
			"TransferProtocolType": scheme, "TransferMethod": "Stream", "Inserted": true, "WriteProtected": true, "UserName": "none", "Password": "none",
		}
		form, size := document{"Image": url}, 0
		for _, names := range [][]string{required, {"TransferProtocolType"}, {"TransferMethod", "Inserted", "WriteProtected"}, {"UserName", "Password"}} {
			for _, name := range names {
				if values.has(name) {
					form[name] = values[name]
				}
			}
			if len(form) > size {
				forms, size = append(forms, maps.Clone(form)), len(form)
			}
		}
		if action == nil { // iLO 4 accepts no other property
			forms = append(forms, document{"Image": url})
		}
	}
	return forms
}
