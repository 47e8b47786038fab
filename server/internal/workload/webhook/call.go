package webhook

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/invisible"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/outbound"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxText bounds the characters of each text that a webhook returns.
const maxText = 500

// failure is an error with a summary for the submitter, who may not see the webhook's URL or
// the name of its credentials.
type failure struct {
	summary string
	cause   error
}

func (f failure) Error() string {
	if f.cause == nil {
		return f.summary
	}
	return f.summary + ": " + f.cause.Error()
}

func summary(err error) string {
	if f, ok := errors.AsType[failure](err); ok {
		return f.summary
	}
	return "see the leader's log"
}

// encode returns the body of a request. It omits the source, the payload and a Slurm job's script, which may hold secrets.
func encode(q *berthv1.AdmissionRequest) ([]byte, error) {
	q = proto.CloneOf(q)
	for _, job := range []*berthv1.Job{q.GetJob(), q.GetPrevious()} {
		if job != nil {
			job.Source, job.Payload, job.DispatchToken = nil, nil, ""
		}
		if job.GetSlurm() != nil {
			job.Slurm.Secrets = nil
		}
	}
	return protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(q)
}

// client returns an HTTP client with a webhook's credentials.
func (r *Reviewer) client(view *state.View, w *berthv1.AdmissionWebhook) (*http.Client, error) {
	if w.GetCredentials() == "" {
		return outbound.Client(nil)
	}
	namespace, name, _ := strings.Cut(w.GetCredentials(), "/")
	v, err := r.decrypt(view, view.Variable(namespace, name))
	if err != nil {
		return nil, err
	} else if v == nil {
		return nil, fmt.Errorf("variable %s does not exist", w.GetCredentials())
	}
	return outbound.Client(v.GetItems())
}

// call posts a request and returns the valid response.
func (r *Reviewer) call(ctx context.Context, view *state.View, w *berthv1.AdmissionWebhook, body func() ([]byte, error)) (*berthv1.AdmissionResponse, error) {
	client, err := r.client(view, w)
	if err != nil {
		return nil, failure{"its credentials are missing or invalid", err}
	}
	data, err := body()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, w.GetTimeout().AsDuration())
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.GetUrl(), bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	if err == nil {
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return nil, failure{summary: fmt.Sprintf("it responded with HTTP status %d", resp.StatusCode)}
		}
		data, err = io.ReadAll(resp.Body)
	}
	switch {
	case err == nil:
		return decode(data)
	case ctx.Err() != nil:
		return nil, failure{summary: fmt.Sprintf("it did not respond within %s", w.GetTimeout().AsDuration())}
	case errors.As(err, new(*http.MaxBytesError)):
		return nil, failure{summary: fmt.Sprintf("its response exceeds %d KiB", outbound.MaxResponse>>10)}
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return nil, failure{"its certificate is not trusted", err}
	}
	return nil, failure{"it is unreachable", err}
}

func decode(data []byte) (*berthv1.AdmissionResponse, error) {
	resp := &berthv1.AdmissionResponse{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, resp); err != nil || resp.Allowed == nil {
		return nil, failure{`its response is not a valid JSON object with "allowed": true or false`, err}
	}
	return resp, nil
}

// printable shortens a webhook's text and replaces its control characters, because terminals show it.
func printable(text string) string { return strings.TrimSpace(invisible.Line(text, maxText)) }
