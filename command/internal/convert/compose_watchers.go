package convert

import (
	"regexp"
	"slices"
)

// This file replaces the programs that restart or update other containers through Docker's API.

var (
	autohealImage   = regexp.MustCompile(`(^|/)willfarrell/autoheal([:@]|$)`)
	watchtowerImage = regexp.MustCompile(`(^|/)watchtower([:@]|$)`)
	// watcherExtra matches the settings for features other than restarting and updating.
	watcherExtra = regexp.MustCompile(`(?i)notif|webhook|apprise|script|http.api|lifecycle|monitor.only|no.restart|run.once`)
)

// updateStep replaces Watchtower. Like Watchtower, it restarts a task only if its tag has moved.
const updateStep = `set pull_policy = "always", and run this from cron on Watchtower's schedule: ` +
	`d=$(skopeo inspect -f '{{.Digest}}' docker://IMAGE) && ! grep -qs "$d" GROUP.digest && berth job restart -group GROUP JOB && echo "$d" > GROUP.digest`

// healStep replaces autoheal.
const healStep = `Berth restarts a task whose check has on = "both"; set that in the other jobs that autoheal watched`

// keptWatcher gives the replacement for autoheal or Watchtower if its container stays in the job.
func (c *converter) keptWatcher(b *block, n *node, image string) {
	switch {
	case autohealImage.MatchString(image):
		c.remark(Step, b, n, healStep)
	case watchtowerImage.MatchString(image):
		c.remark(Step, b, n, "for each task that Watchtower updated, %s", updateStep)
	default:
		return
	}
	c.note(b, n, "this task acts only on the containers that remain in Docker; if there are none, do not run it")
}

// removeWatchers leaves out the project's autoheal and Watchtower, unless it has nothing else.
func (c *compose) removeWatchers(job *block) {
	c.healLabel = "autoheal"
	for _, n := range slices.Clone(c.services.children) {
		switch image := n.peek("image").text(); {
		case len(c.services.children) == 1:
			c.keptWatcher(job, n, image)
			return
		case autohealImage.MatchString(image):
			if label := n.peek("environment").peek("AUTOHEAL_CONTAINER_LABEL").text(); label != "" {
				c.healLabel = label
			}
			c.omit(Step, job, n, healStep)
		case watchtowerImage.MatchString(image):
			c.omit(Step, job, n, "for each task that Watchtower updated, %s", updateStep)
		default:
			continue
		}
		extra := n.peek("env_file") != nil || slices.ContainsFunc(n.peek("environment").items(), func(e *node) bool { return watcherExtra.MatchString(e.name) })
		if extra || slices.ContainsFunc(n.texts("command"), watcherExtra.MatchString) {
			c.note(job, n, "only its restarts and updates have a replacement, not its notifications, hooks, API or other modes")
		}
		c.services.children = slices.DeleteFunc(c.services.children, func(other *node) bool { return other == n })
	}
}

// autoheal makes a check restart its task if autoheal watched the service. check is nil if the
// file defines none, although the image may.
func (c *compose) autoheal(g *composeGroup, check *block, n *node) {
	label := n.peek("labels").peek(c.healLabel)
	if c.healLabel != "all" && label.text() != "true" {
		return
	}
	label.ignore()
	switch {
	case check != nil:
		check.setText("on", "both")
		if !c.restart(&block{}, n) {
			c.remark(Step, check, n, `autoheal restarted %s without limit; set attempts = 20 and mode = "delay" in its restart block`, n.name)
		}
	case n.peek("healthcheck") == nil:
		c.remark(Step, g.out, n, `if the image of %s has a HEALTHCHECK, replace autoheal with a service whose check has type = "image" and on = "both"`, n.name)
	}
}
