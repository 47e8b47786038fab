package history

import (
	"encoding/xml"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func outcomeWaiting(mean time.Duration, queue ...float64) *berthv1.ReplayOutcome {
	o := &berthv1.ReplayOutcome{Total: &berthv1.ReplayRow{MeanWait: durationpb.New(mean)}}
	for _, n := range queue {
		o.Samples = append(o.Samples, &sample{Waiting: n})
	}
	return o
}

func TestReplayTellsTheChangeFromTheError(t *testing.T) {
	for changed, want := range map[time.Duration]string{
		41 * time.Minute:  "The change shortens the mean wait by 1h03m.",
		101 * time.Minute: "The change's effect of 3m00s is within that error.",
		104 * time.Minute: "The change has no effect on the mean wait.",
		110 * time.Minute: "The change lengthens the mean wait by 6m00s.",
	} {
		r := &berthv1.HistoryReplay{Recorded: outcomeWaiting(100 * time.Minute), Unchanged: outcomeWaiting(104 * time.Minute), Changed: outcomeWaiting(changed), WaitError: new(0.04)}
		if got := describeError(r); got != "The replay without a change misses the real mean wait by 4m00s (4.0%). "+want {
			t.Errorf("got %q, want it to end in %q", got, want)
		}
	}
}

func TestReplayCharts(t *testing.T) {
	r := &berthv1.HistoryReplay{Recorded: outcomeWaiting(0, 0, 4, 8), Unchanged: outcomeWaiting(0, 1, 2, 0)}
	if got, want := chartsOf(r)[0].text(outcomesOf(r)), "Waiting instances, 0 to 8\n  as it was        _▄█\n  replayed         ▁▂_\n"; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	const change = `without <script>&"`
	var out strings.Builder
	if err := writeReplaySVG(&out, r, change); err != nil {
		t.Fatal(err)
	}
	var svg struct {
		Title string `xml:"title"`
		Lines []struct {
			Points string `xml:"points,attr"`
		} `xml:"polyline"`
	}
	if err := xml.Unmarshal([]byte(out.String()), &svg); err != nil || svg.Title != "Replay: "+change || len(svg.Lines) != 8 {
		t.Fatalf("%v in\n%s", err, &out)
	}
	if got := svg.Lines[2].Points; got != "187.3,240.0 450.0,175.0 712.7,110.0 " {
		t.Errorf("the recorded queue is drawn at %s", got)
	}
}
