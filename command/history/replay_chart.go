package history

import (
	"fmt"
	"html"
	"io"
	"math"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type sample = berthv1.ReplayOutcome_Sample

// chart is a quantity over the period of a replay. All outcomes have the scale from 0 to top.
type chart struct {
	title, topLabel string
	top             float64
	value           func(*sample) float64
}

func chartsOf(r *berthv1.HistoryReplay) []chart {
	longest, gpus := 1.0, false
	for _, o := range outcomesOf(r) {
		gpus = gpus || o.GetTotal().GpuUtilization != nil
		for _, s := range o.GetSamples() {
			longest = max(longest, math.Ceil(s.GetWaiting()))
		}
	}
	charts := []chart{
		{"Waiting instances", grouped(longest, 0), longest, (*sample).GetWaiting},
		{"CPU use", "100%", 1, (*sample).GetCpuUtilization},
		{"Memory use", "100%", 1, (*sample).GetMemoryUtilization},
	}
	if gpus {
		charts = append(charts, chart{"GPU use", "100%", 1, (*sample).GetGpuUtilization})
	}
	return charts
}

// text returns a sparkline for each outcome, which fits in 80 columns.
func (c chart) text(outcomes []outcome) string {
	const columns = 60
	bars := []rune("_▁▂▃▄▅▆▇█")
	var b strings.Builder
	fmt.Fprintf(&b, "%s, 0 to %s\n", c.title, c.topLabel)
	for _, o := range outcomes {
		fmt.Fprintf(&b, "  %-15s  ", o.name)
		samples := o.GetSamples()
		step := max(1, (len(samples)+columns-1)/columns)
		for part := range slices.Chunk(samples, step) {
			mean := 0.0
			for _, s := range part {
				mean += c.value(s) / float64(len(part))
			}
			b.WriteRune(bars[int(math.Round(min(1, mean/c.top)*float64(len(bars)-1)))])
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// The layout of the SVG, in pixels.
const (
	svgWidth, svgLeft, svgRight = 860, 56, 16
	svgHead, svgFoot            = 76, 30
	panelTitle, panelHeight     = 34, 130
)

// svgStyle tells the outcomes apart by their dashes too.
const svgStyle = `<style>
svg{background:#fff;color:#1f2933;font:12px ui-sans-serif,system-ui,sans-serif}
text{fill:currentColor}.title{font-size:14px;font-weight:600}.end{text-anchor:end}
.grid{fill:none;stroke:#9aa5b1;stroke-width:.5}
polyline{fill:none;stroke-width:1.5;stroke-linejoin:round}
.o0{stroke:#9aa5b1;stroke-width:4}.o1{stroke:#4477aa;stroke-dasharray:5 3}.o2{stroke:#e07b39;stroke-width:2}
@media (prefers-color-scheme:dark){svg{background:#14181d;color:#e4e9ee}.o0{stroke:#52606d}.o1{stroke:#66ccee}}
</style>
`

// writeReplaySVG draws the charts of a replay below each other. change may be empty.
func writeReplaySVG(w io.Writer, r *berthv1.HistoryReplay, change string) error {
	charts, outcomes, title := chartsOf(r), outcomesOf(r), "Replay"
	if change != "" {
		title += ": " + change
	}
	bottom := svgHead + len(charts)*(panelTitle+panelHeight)
	var b strings.Builder
	text := func(class string, x, y int, content string) {
		fmt.Fprintf(&b, "<text class=%q x=\"%d\" y=\"%d\">%s</text>\n", class, x, y, html.EscapeString(content))
	}
	fmt.Fprintf(&b, "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"%d\" height=\"%d\" viewBox=\"0 0 %[1]d %[2]d\" role=\"img\">\n", svgWidth, bottom+svgFoot)
	fmt.Fprintf(&b, "<title>%s</title>\n%s", html.EscapeString(title), svgStyle)
	text("title", svgLeft, 22, title)
	text("note", svgLeft, 42, describeError(r))
	for i, o := range outcomes {
		x := svgLeft + 130*i
		fmt.Fprintf(&b, "<polyline class=\"o%d\" points=\"%d,62 %d,62\"/>\n", i, x, x+24)
		text("legend", x+30, 66, o.name)
	}
	for n, c := range charts {
		const width = svgWidth - svgLeft - svgRight
		top := svgHead + n*(panelTitle+panelHeight) + panelTitle
		text("title", svgLeft, top-8, c.title)
		text("end", svgLeft-6, top+8, c.topLabel)
		text("end", svgLeft-6, top+panelHeight, "0")
		fmt.Fprintf(&b, "<path class=\"grid\" d=\"M%d %dh%dv%dh-%[3]dzm0 %[5]dh%[3]d\"/>\n", svgLeft, top, width, panelHeight, panelHeight/2)
		for i, o := range outcomes {
			fmt.Fprintf(&b, "<polyline class=\"o%d\" points=\"", i)
			for k, s := range o.GetSamples() {
				x := svgLeft + width*(float64(k)+0.5)/float64(len(o.GetSamples()))
				fmt.Fprintf(&b, "%.1f,%.1f ", x, float64(top)+panelHeight*(1-min(1, c.value(s)/c.top)))
			}
			b.WriteString("\"/>\n")
		}
	}
	text("start", svgLeft, bottom+18, formatTime(r.GetSince()))
	text("end", svgWidth-svgRight, bottom+18, formatTime(r.GetUntil()))
	_, err := io.WriteString(w, b.String()+"</svg>\n")
	return err
}
