package command

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/command/internal/ui"
)

// output is how a command's answer is printed: for people, as JSON, or by a template.
// JSON and template see the same thing: the API's messages with their own field names,
// everything that has a default spelled out; a list is an array.
type output struct {
	json     bool
	template string
}

func (o *output) register(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&o.json, "json", false, "print the answer as JSON")
	cmd.Flags().StringVarP(&o.template, "template", "t", "", "print the answer by a Go `template` over the JSON, such as '{{.name}}'")
}

// forPrograms says that no word but the answer belongs on stdout.
func (o *output) forPrograms() bool { return o.json || o.template != "" }

// show prints one message: as asked for by o, or by people.
func (a *app) show(o *output, m proto.Message, people func() error) error {
	if !o.forPrograms() {
		return people()
	}
	raw, err := ui.JSON(m)
	if err != nil {
		return err
	}
	return ui.PrintJSON(a.Out, raw, o.template)
}

// showList prints a list of messages: as asked for by o, or by people.
func showList[M proto.Message](a *app, o *output, items []M, people func() error) error {
	if !o.forPrograms() {
		return people()
	}
	raw, err := ui.JSONList(items)
	if err != nil {
		return err
	}
	return ui.PrintJSON(a.Out, raw, o.template)
}

// table prints a table as wide as the terminal.
func (a *app) table(t *ui.Table) error { return t.Render(a.Out, a.term.Width, a.paint) }

// printf prints for people.
func (a *app) printf(format string, args ...any) { fmt.Fprintf(a.Out, format, args...) }

// note prints what is not the answer itself, on stderr.
func (a *app) note(format string, args ...any) { fmt.Fprintf(a.Err, format+"\n", args...) }

// paint applies a style to text if colour is enabled.
func (a *app) paint(s ui.Style, text string) string {
	if !a.term.Color || a.flags.noColor {
		return text
	}
	return s.Apply(text)
}

// status returns a status word in its colour.
func (a *app) status(word string) string { return a.paint(ui.StatusStyle(word), word) }

func (a *app) newProgress() *ui.Progress { return ui.NewProgress(a.Out, a.term) }

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }
