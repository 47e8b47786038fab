package compose

import (
	"slices"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// removeWatchers leaves out the project's autoheal and Watchtower, unless it has nothing else.
func (c *compose) removeWatchers(job *translate.Block) {
	c.healLabel = "autoheal"
	for _, n := range slices.Clone(c.services.Children) {
		switch image := n.Peek("image").Text(); {
		case len(c.services.Children) == 1:
			c.KeptWatcher(job, n, image)
			return
		case translate.AutohealImage.MatchString(image):
			if label := n.Peek("environment").Peek("AUTOHEAL_CONTAINER_LABEL").Text(); label != "" {
				c.healLabel = label
			}
			c.Omit(translate.Step, job, n, translate.HealStep)
		case translate.WatchtowerImage.MatchString(image):
			c.Omit(translate.Step, job, n, "for each task that Watchtower updated, %s", translate.UpdateStep)
		default:
			continue
		}
		extra := n.Peek("env_file") != nil || slices.ContainsFunc(n.Peek("environment").Items(), func(e *translate.Node) bool { return translate.WatcherExtra.MatchString(e.Name) })
		if extra || slices.ContainsFunc(n.Texts("command"), translate.WatcherExtra.MatchString) {
			c.Note(job, n, "only its restarts and updates have a replacement, not its notifications, hooks, API or other modes")
		}
		c.services.Children = slices.DeleteFunc(c.services.Children, func(other *translate.Node) bool { return other == n })
	}
}

// autoheal makes a check restart its task if autoheal watched the service. check is nil if the
// file defines none, although the image may.
func (c *compose) autoheal(g *composeGroup, check *translate.Block, n *translate.Node) {
	label := n.Peek("labels").Peek(c.healLabel)
	if c.healLabel != "all" && label.Text() != "true" {
		return
	}
	label.Ignore()
	switch {
	case check != nil:
		check.SetText("on", "both")
		if !c.restart(&translate.Block{}, n) {
			c.Remark(translate.Step, check, n, `autoheal restarted %s without limit; set attempts = 20 and mode = "delay" in its restart block`, n.Name)
		}
	case n.Peek("healthcheck") == nil:
		c.Remark(translate.Step, g.out, n, `if the image of %s has a HEALTHCHECK, replace autoheal with a service whose check has type = "image" and on = "both"`, n.Name)
	}
}
