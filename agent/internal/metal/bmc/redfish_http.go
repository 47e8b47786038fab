package bmc

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/textenc"
	"github.com/berthd/berth/problem"
)

const (
	maxRedfishResponse = 8 << 20
	maxRedirects       = 3
	// taskWait is how long an asynchronous request is watched for a failure.
	taskWait = 3 * time.Second
)

// resource is a Redfish response.
type resource struct {
	document // nil if the body is not a JSON object
	path     string
	status   int
	header   http.Header
	body     []byte
	duration time.Duration
}

// get reads a resource.
func (p *redfishConn) get(ctx context.Context, path string) (r resource, err error) {
	if path == "" {
		return r, problem.New(problem.Unsupported, "", "the BMC does not have the resource")
	}
	if err := p.limiter.Wait(ctx); err != nil {
		return r, context.DeadlineExceeded
	}
	err = p.step(ctx, func(ctx context.Context) (err error) {
		r, err = p.send(ctx, http.MethodGet, path, "", nil)
		return err
	})
	if p.record != nil && r.status != 0 {
		p.record(r)
	}
	if err == nil && r.document == nil {
		err = errMalformed(path + " is not a JSON object")
	}
	return r, err
}

// patch changes a resource. BMCs disagree on which form of their own ETag they accept.
func (p *redfishConn) patch(ctx context.Context, r resource, body any) error {
	return p.write(ctx, http.MethodPatch, r.path, body, append(r.etags(), "", "*"))
}

// post invokes an action of a resource. An action has no ETag, so it is first sent without one.
func (p *redfishConn) post(ctx context.Context, r resource, target string, body any) error {
	return p.write(ctx, http.MethodPost, target, body, append([]string{""}, r.etags()...))
}

// etags returns the resource's ETags as reported, and then as strong ETags of the uncompressed body.
func (r resource) etags() (tags []string) {
	reported := []string{r.header.Get("ETag"), r.text("@odata.etag")}
	strong := strings.NewReplacer("W/", "", "-gzip", "")
	for _, tag := range append(reported, strong.Replace(reported[0]), strong.Replace(reported[1])) {
		if tag != "" && !slices.Contains(tags, tag) && !strings.ContainsFunc(tag, func(c rune) bool { return c < ' ' || c > '~' }) {
			tags = append(tags, tag)
		}
	}
	return tags
}

// write sends a request with each of the ETags until its precondition holds. "" sends none.
func (p *redfishConn) write(ctx context.Context, method, path string, body any, etags []string) error {
	encoded, err := json.Marshal(body)
	if err != nil {
		return err
	}
	var r resource
	for _, etag := range etags {
		if p.limiter.Wait(ctx) != nil {
			return context.DeadlineExceeded
		}
		if r, err = p.send(ctx, method, path, etag, encoded); r.status != http.StatusPreconditionFailed && r.status != http.StatusPreconditionRequired {
			break
		}
	}
	if err == nil && r.status == http.StatusAccepted {
		return p.watchTask(ctx, cmp.Or(r.header.Get("Location"), r.text("TaskMonitor")))
	}
	return err
}

// watchTask returns the error of an asynchronous request that fails quickly. A slow or unreadable
// task is not an error, because callers read the result back.
func (p *redfishConn) watchTask(ctx context.Context, monitor string) error {
	ctx, cancel := context.WithTimeout(ctx, taskWait)
	defer cancel()
	for monitor != "" {
		task, err := p.get(ctx, monitor)
		switch state := task.text("TaskState"); {
		case task.status == http.StatusBadRequest, task.status == http.StatusConflict:
			return err
		case state == "Exception", state == "Killed", state == "Cancelled":
			task.status = http.StatusAccepted
			return p.refusalOf(http.MethodPost, task)
		case task.status != http.StatusAccepted && (state == "" || state == "Completed"), delay.Sleep(ctx, 500*time.Millisecond) != nil:
			return nil
		}
	}
	return nil
}

// send makes a request. It follows redirects with the same method, which net/http does not.
func (p *redfishConn) send(ctx context.Context, method, path, etag string, body []byte) (r resource, err error) {
	start := time.Now()
	for target, redirects := path, 0; ; redirects++ {
		if r, err = p.roundTrip(ctx, method, target, etag, body); err != nil {
			return resource{}, handshakeProblem(err)
		}
		r.path, r.duration = path, time.Since(start)
		switch target = r.header.Get("Location"); {
		case r.status/100 == 2, r.status == http.StatusSeeOther && method != http.MethodGet:
			return r, nil
		case r.status/100 != 3 || target == "" || redirects == maxRedirects:
			return r, p.refusalOf(method, r)
		}
	}
}

func (p *redfishConn) roundTrip(ctx context.Context, method, path, etag string, body []byte) (r resource, err error) {
	target, err := p.resolve(path)
	if err != nil {
		return r, err
	}
	request, err := http.NewRequestWithContext(ctx, method, target, bytes.NewReader(body))
	if err != nil {
		return r, err
	}
	request.SetBasicAuth(p.endpoint.Username, p.endpoint.Password)
	request.Header.Set("Accept", "application/json")
	request.Header["OData-Version"] = []string{"4.0"}
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	if etag != "" {
		request.Header.Set("If-Match", etag)
	}
	response, err := p.transport.RoundTrip(request)
	if err != nil {
		return r, err
	}
	defer response.Body.Close()
	r.status, r.header = response.StatusCode, response.Header
	if r.body, err = readBody(response.Body); err == nil && bytes.HasPrefix(r.body, []byte("\x1f\x8b")) { // compressed unasked
		var z io.Reader
		if z, err = gzip.NewReader(bytes.NewReader(r.body)); err == nil {
			r.body, err = readBody(z)
		}
	}
	_ = json.Unmarshal(textenc.TrimBOM(r.body), &r.document)
	return r, err
}

func readBody(r io.Reader) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(r, maxRedfishResponse+1))
	if len(body) > maxRedfishResponse {
		return nil, errMalformed(fmt.Sprintf("the body exceeds %d MiB", maxRedfishResponse>>20))
	}
	return body, err
}

// resolve returns the URL of a link. It rejects links and redirects to another host, so that the
// credentials are not sent there.
func (p *redfishConn) resolve(link string) (string, error) {
	u, err := p.base.Parse(link)
	if err != nil {
		return "", errMalformed(fmt.Sprintf("invalid link %.80q", link))
	}
	port := func(u *url.URL) string {
		return cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
	}
	if u.Scheme != p.base.Scheme || !strings.EqualFold(u.Hostname(), p.base.Hostname()) || port(u) != port(&p.base) {
		return "", problem.New(problem.Conflict, "", "the BMC refers to another address, %s://%s", u.Scheme, u.Host).
			WithRemedy("enroll the machine with the address and protocol that the BMC uses")
	}
	u.Host, u.User, u.RawQuery = p.base.Host, nil, strings.ReplaceAll(u.RawQuery, " ", "%20")
	return u.String(), nil
}
