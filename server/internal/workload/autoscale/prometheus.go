package autoscale

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	promapi "github.com/prometheus/client_golang/api"
	promv1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"

	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/outbound"
	"github.com/berthd/berth/server/internal/core/state"
)

const queryTimeout = 5 * time.Second

// SourceFor returns a metrics source, or an error unless it exists and the namespace may query it.
func SourceFor(view *state.View, namespace, name string) (*berthv1.MetricsSource, error) {
	source := workloadkind.MetricsSource.Spec(view.Resource(workloadkind.MetricsSource.Ref("", name)))
	if source == nil || len(source.GetNamespaces()) > 0 && !slices.Contains(source.GetNamespaces(), namespace) {
		return nil, problem.New(problem.NotFound, "scaling.targets[prometheus].source", "namespace %q has no access to a metrics_source %q", namespace, name).
			WithRemedy("ask an operator to create it, or to add the namespace to it")
	}
	return source, nil
}

// credentials returns the items of a source's variable.
func (a *Autoscaler) credentials(view *state.View, source *berthv1.MetricsSource) (map[string]string, error) {
	if source.GetCredentials() == "" {
		return nil, nil
	}
	namespace, name, _ := strings.Cut(source.GetCredentials(), "/")
	v, err := a.cfg.Decrypt(view, view.Variable(namespace, name))
	if v == nil && err == nil {
		err = fmt.Errorf("variable %s, which holds the source's credentials, does not exist", source.GetCredentials())
	}
	return v.GetItems(), err
}

// queryNumber runs an instant query. It returns an error unless the result is one finite number that
// is not negative.
func queryNumber(ctx context.Context, url string, credentials map[string]string, query string) (float64, error) {
	httpClient, err := outbound.Client(credentials)
	if err != nil {
		return 0, err
	}
	client, err := promapi.NewClient(promapi.Config{Address: url, Client: httpClient})
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	result, warnings, _, err := promv1.NewAPI(client).Query(ctx, query, time.Time{}, promv1.WithTimeout(queryTimeout))
	switch tooLarge := (*http.MaxBytesError)(nil); {
	case errors.As(err, &tooLarge):
		return 0, fmt.Errorf("the result exceeds %d KiB; aggregate it, as with sum()", outbound.MaxResponse>>10)
	case err != nil:
		return 0, fmt.Errorf("the query failed: %w", err)
	case len(warnings) > 0: // such as a partial response
		return 0, fmt.Errorf("the result may be incomplete: %s", warnings[0])
	}
	return numberOf(result)
}

func numberOf(result model.Value) (float64, error) {
	var value float64
	switch r := result.(type) {
	case *model.Scalar:
		value = float64(r.Value)
	case model.Vector:
		if len(r) == 0 {
			return 0, errors.New(`the query returned no data; append "or vector(0)" if that means no load`)
		} else if len(r) > 1 {
			return 0, fmt.Errorf("the query returned %d series; aggregate them, as with sum()", len(r))
		} else if r[0] == nil || r[0].Histogram != nil {
			return 0, errors.New("the query returned a histogram instead of a number")
		}
		value = float64(r[0].Value)
	default:
		return 0, errors.New("the query returned neither a scalar nor an instant vector")
	}
	if math.IsNaN(value) || math.IsInf(value, 0) || value < 0 {
		return 0, fmt.Errorf("the query returned %v", value)
	}
	return value, nil
}
