package config

import (
	"reflect"
	"strings"
)

// field is a setting or a block, as described by its struct tags.
type field struct {
	name   string // name within its block
	path   string // full path, such as agent.reserved.memory
	doc    string
	check  string
	reload bool
	block  bool
	value  reflect.Value
}

// fieldsOf returns the fields of a block.
func fieldsOf(block reflect.Value, path string) []field {
	var fields []field
	for i := range block.NumField() {
		f := block.Type().Field(i)
		name := f.Tag.Get("cfg")
		if name == "" {
			continue
		}
		full := name
		if path != "" {
			full = path + "." + name
		}
		fields = append(fields, field{
			name: name, path: full, doc: f.Tag.Get("doc"), check: f.Tag.Get("check"), reload: f.Tag.Get("reload") == "yes",
			block: f.Type.Kind() == reflect.Struct, value: block.Field(i),
		})
	}
	return fields
}

// walk visits every attribute of every block.
func walk(c *Config, visit func(field)) { walkBlock(reflect.ValueOf(c).Elem(), "", visit) }

func walkBlock(block reflect.Value, path string, visit func(field)) {
	for _, f := range fieldsOf(block, path) {
		if f.block {
			walkBlock(f.value, f.path, visit)
			continue
		}
		visit(f)
	}
}

// envName returns the environment variable for a path: BERTH_AGENT_MIN_PORT for agent.min_port.
func envName(path string) string {
	return "BERTH_" + strings.ToUpper(strings.ReplaceAll(path, ".", "_"))
}

// Difference is a setting that differs between two configurations.
type Difference struct {
	Path string
	// Reload reports whether SIGHUP applies the setting.
	Reload bool
}

// Differences returns the settings that differ in other, in the order of the reference.
func (c *Config) Differences(other *Config) []Difference {
	var before []reflect.Value
	walk(c, func(f field) { before = append(before, f.value) })
	var list []Difference
	i := 0
	walk(other, func(f field) {
		if !reflect.DeepEqual(before[i].Interface(), f.value.Interface()) {
			list = append(list, Difference{Path: f.path, Reload: f.reload})
		}
		i++
	})
	return list
}
