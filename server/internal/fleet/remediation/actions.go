package remediation

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/outbound"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

// webhookTimeout limits one attempt.
const webhookTimeout = 10 * time.Second

// send takes the action of an incident's last step. Repeating it with the same key has no effect.
func (t *term) send(ctx context.Context, view *state.View, in *berthv1.Incident, key string) error {
	step, ops := lastStep(in), t.Records.Ops
	ctx, cancel := context.WithDeadline(ctx, step.GetStartTime().AsTime().Add(timeoutOf(step.GetStep())))
	defer cancel()
	action := step.GetStep().GetAction()
	t.Log.Info("repairing a node", "incident", in.GetId(), "node", in.GetNodeName(), "action", action)
	switch action {
	case restart:
		return ops.Restart(ctx, in.GetNodeId(), step.GetBootId(), step.GetStep().GetComponent(), key)
	case reboot:
		_, err := ops.Reboot(ctx, in.GetNodeId(), step.GetBootId())
		return err
	case powerCycle, reinstall:
		return t.Machines.RepairHost(ctx, view.Node(in.GetNodeId()), action == reinstall, fmt.Sprintf("step %d of incident %d", len(in.GetSteps()), in.GetId()))
	case webhook:
		token, err := t.token(view, step.GetStep().GetCredentials())
		if err != nil {
			return err
		}
		return callWebhook(ctx, outbound.Policy(view, false), step.GetStep().GetUrl(), token, key, in)
	}
	return problem.New(problem.Unsupported, "", "unknown action %q", action)
}

// recordDelivery stores the result of sending the request of a step, unless the step has finished.
func recordDelivery(in *berthv1.Incident, number int, now time.Time, failure error) {
	switch step := lastStep(in); {
	case len(in.GetSteps()) != number || step.GetFinishTime() != nil:
	case failure == nil:
		step.Delivered, step.Error = true, ""
	case nodeops.Permanent(failure):
		failStep(in, step, now, "failed", failure.Error())
	default:
		step.Error = clip(failure.Error())
	}
}

func (t *term) token(view *state.View, credentials string) (string, error) {
	if credentials == "" {
		return "", nil
	}
	namespace, name, _ := strings.Cut(credentials, "/")
	v, err := t.Decrypt(view, view.Variable(namespace, name))
	token := strings.TrimSpace(v.GetItems()["token"])
	if err == nil && token == "" {
		err = problem.New(problem.NotFound, "", "variable %s does not exist or has no item token", credentials)
	}
	return token, err
}

// callWebhook posts an incident. It follows no redirect, and never reads the response's body.
func callWebhook(ctx context.Context, policy *egress.Policy, url, token, key string, in *berthv1.Incident) error {
	body, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(in)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, webhookTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return problem.New(problem.Invalid, "", "%w", err)
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Idempotency-Key", key)
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	transport := &http.Transport{DialContext: policy.DialContext, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch code := response.StatusCode; {
	case code/100 == 2:
		return nil
	case code/100 == 5 || code == http.StatusRequestTimeout || code == http.StatusTooManyRequests:
		return problem.New(problem.Unavailable, "", "the webhook returned status %d", code)
	default:
		return problem.New(problem.Invalid, "", "the webhook returned status %d", code)
	}
}
