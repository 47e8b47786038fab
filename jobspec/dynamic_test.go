package jobspec

import (
	"fmt"
	"strings"
	"testing"
)

func parseGroups(body string) (string, error) {
	job, err := Parse([]byte(`variable "n" { default = 2 }
job "j" {
`+body+`
}`), Options{Filename: "j.hcl"})
	var groups []string
	for _, g := range job.GetGroups() {
		for _, task := range g.GetTasks() {
			groups = append(groups, fmt.Sprint(g.GetName(), "/", task.GetName(), task.GetEnv()))
		}
	}
	return strings.Join(groups, " "), err
}

func TestDynamicBlocks(t *testing.T) {
	got, err := parseGroups(`
dynamic "group" {
  for_each = range(var.n)
  labels   = ["g${group.value}"]
  content {
    dynamic "task" {
      for_each = { a = "x", b = "y" }
      iterator = each
      content {
        name   = each.key
        driver = "mock"
        dynamic "env" {
          when = group.key == 1 && each.key == "b"
          content { V = "${each.value}-${node.name}" }
        }
      }
    }
  }
}
dynamic "group" {
  when = false
  content { name = [][1] }
}`)
	if want := "g0/amap[] g0/bmap[] g1/amap[] g1/bmap[V:y-${node.name}]"; err != nil || got != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func TestDynamicBlockErrors(t *testing.T) {
	for body, want := range map[string]string{
		"content {}":                                     "needs for_each or when",
		"when = true":                                    "needs exactly one content block",
		"count = 1\ncontent {}":                          `unknown attribute "count" in dynamic "group"`,
		"when = 3\ncontent {}":                           "when must be true or false",
		"for_each = 3\ncontent {}":                       "for_each must be a list",
		"for_each = [1]\niterator = var\ncontent {}":     "the iterator needs a name",
		"for_each = [1]\nlabels = \"a\"\ncontent {}":     "labels must be a list of strings",
		"for_each = [1, 2]\ncontent { name = item.key }": `unknown name "item"`,
		"for_each = range(1000)\ncontent {\ndynamic \"task\" {\nfor_each = range(1000)\ncontent {}\n}\n}": "too many values",
	} {
		if _, err := parseGroups("dynamic \"group\" {\n" + body + "\n}"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", body, err, want)
		}
	}
}

func TestUpdateOrderNeedsServices(t *testing.T) {
	_, err := parseGroups(`update { order = ["rw"] }
group "g" {
  task "t" { driver = "mock" }
}`)
	if want := `the job has no service "rw"`; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}
