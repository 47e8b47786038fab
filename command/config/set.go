package config

import (
	"encoding/base64"
	"fmt"
	"math"
	"net"
	"net/url"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/scheduler/topology"
)

var (
	durationType = reflect.TypeFor[time.Duration]()
	sizeType     = reflect.TypeFor[Size]()
)

// valueError describes a rejected value, with an optional hint.
type valueError struct{ reason, hint string }

// setText sets an attribute from a flag or an environment variable. Lists are comma-separated, and
// maps are key=value pairs.
func (f *field) setText(text string) *valueError {
	v := f.value
	switch {
	case f.isLabeled():
		return &valueError{"labeled blocks can be set only in a configuration file", ""}
	case v.Type() == durationType, v.Type() == sizeType, v.Kind() == reflect.String:
		return f.setString(text)
	case v.Kind() == reflect.Int:
		n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
		if err != nil {
			return &valueError{fmt.Sprintf("%q is not an integer", text), ""}
		}
		return f.setInt(n)
	case v.Kind() == reflect.Bool:
		b, err := strconv.ParseBool(strings.TrimSpace(text))
		if err != nil {
			return &valueError{fmt.Sprintf("%q is neither true nor false", text), ""}
		}
		v.SetBool(b)
		return nil
	case v.Kind() == reflect.Map:
		return f.setPairs(splitList(text))
	}
	return f.setList(splitList(text))
}

func splitList(text string) []string {
	var parts []string
	for part := range strings.SplitSeq(text, ",") {
		if part = strings.TrimSpace(part); part != "" {
			parts = append(parts, part)
		}
	}
	return parts
}

func (f *field) setPairs(pairs []string) *valueError {
	m := map[string]string{}
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if !ok || key == "" {
			return &valueError{fmt.Sprintf("%q is not key=value", pair), ""}
		}
		m[key] = value
	}
	f.value.Set(reflect.ValueOf(m))
	return nil
}

func (f *field) setList(parts []string) *valueError {
	if f.value.Type().Elem().Kind() == reflect.Int {
		numbers := make([]int, 0, len(parts))
		for _, part := range parts {
			n, err := strconv.ParseInt(part, 10, 64)
			if err != nil {
				return &valueError{fmt.Sprintf("%q is not an integer", part), ""}
			}
			if verr := checkInt(f.check, n); verr != nil {
				return verr
			}
			numbers = append(numbers, int(n))
		}
		f.value.Set(reflect.ValueOf(numbers))
		return nil
	}
	for _, part := range parts {
		if verr := checkString(f.check, part); verr != nil {
			return verr
		}
	}
	f.value.Set(reflect.ValueOf(parts))
	return nil
}

// setString sets an attribute whose value is a quoted string.
func (f *field) setString(text string) *valueError {
	switch f.value.Type() {
	case durationType:
		d, err := time.ParseDuration(text)
		if err != nil || d < 0 {
			return &valueError{fmt.Sprintf("%q is not a duration", text), `use a value such as "30s" or "1h30m"`}
		}
		f.value.SetInt(int64(d))
		return nil
	case sizeType:
		n, err := bytesize.Parse(text, bytesize.MiB)
		if err != nil || n > math.MaxUint64/bytesize.MiB {
			return &valueError{fmt.Sprintf("%q is not a size", text), `use a value such as "512MiB" or "2GiB"`}
		}
		f.value.SetUint(n)
		return nil
	}
	if verr := checkString(f.check, text); verr != nil {
		return verr
	}
	f.value.SetString(text)
	return nil
}

func (f *field) setInt(n int64) *valueError {
	if verr := checkInt(f.check, n); verr != nil {
		return verr
	}
	f.value.SetInt(n)
	return nil
}

func checkInt(check string, n int64) *valueError {
	var from, to int64
	if _, err := fmt.Sscanf(check, "between %d and %d", &from, &to); err == nil && (n < from || n > to) {
		return &valueError{fmt.Sprintf("%d is out of range", n), fmt.Sprintf("use a number from %d to %d", from, to)}
	}
	return nil
}

// checkString validates text against a check tag.
func checkString(check, text string) *valueError {
	if choices, ok := strings.CutPrefix(check, "one of "); ok {
		if allowed := strings.Fields(choices); !slices.Contains(allowed, text) {
			return &valueError{fmt.Sprintf("invalid value %q", text), "use " + alternatives(allowed)}
		}
		return nil
	}
	switch check {
	case "path":
		if !filepath.IsAbs(text) {
			return &valueError{fmt.Sprintf("%q is not an absolute path", text), "use a path that starts with /"}
		}
	case "path or url":
		if u, err := url.Parse(text); err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "" {
			return nil
		}
		if !filepath.IsAbs(text) {
			return &valueError{fmt.Sprintf("%q is neither an absolute path nor a URL", text), "use a value such as /srv/backups or https://host/backups/"}
		}
	case "base url":
		return checkBaseURL(text)
	case "ip":
		if net.ParseIP(text) == nil {
			return &valueError{fmt.Sprintf("%q is not an IP address", text), ""}
		}
	case "prefix":
		if _, err := parsePrefix(text); err != nil {
			return &valueError{fmt.Sprintf("%q is not an IP address or CIDR prefix", text), `use a value such as "169.254.10.0/24"`}
		}
	case "hostport":
		return checkHostPort(text)
	case "name":
		if text == "" || strings.Trim(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.") != "" {
			return &valueError{fmt.Sprintf("invalid name %q", text), "use letters, digits, hyphens, underscores and dots"}
		}
	case "taint":
		if _, err := ParseTaint(text); err != nil {
			return &valueError{fmt.Sprintf("%q is not a taint", text), "use a value such as dedicated=web:keep_off or spot:avoid"}
		}
	case "cpus":
		if _, err := topology.ParseCPUSet(text); err != nil {
			return &valueError{fmt.Sprintf("%q is not a list of CPUs", text), `use a value such as "0,64" or "0-3"`}
		}
	case "base64 key":
		if key, err := base64.StdEncoding.DecodeString(text); err != nil || !slices.Contains([]int{16, 24, 32}, len(key)) {
			// Do not include the key: errors end up in logs.
			return &valueError{"invalid key", "use 16, 24 or 32 bytes in base64: head -c 32 /dev/urandom | base64"}
		}
	}
	return nil
}

func checkHostPort(text string) *valueError {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		host, port = trimBrackets(text), "1"
		if strings.Contains(host, ":") && net.ParseIP(host) == nil {
			return &valueError{fmt.Sprintf("%q is not an address", text), `use a value such as "10.0.0.1" or "10.0.0.1:7461"`}
		}
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return &valueError{fmt.Sprintf("%q is not a port", port), "use a number from 1 to 65535"}
	}
	if host == "" || strings.ContainsAny(host, " /?#@[]\t\n") {
		return &valueError{fmt.Sprintf("%q is not an address", text), `use a value such as "10.0.0.1" or "10.0.0.1:7461"`}
	}
	return nil
}

func alternatives(choices []string) string {
	if len(choices) < 2 {
		return strings.Join(choices, "")
	}
	return strings.Join(choices[:len(choices)-1], ", ") + " or " + choices[len(choices)-1]
}

func checkBaseURL(text string) *valueError {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.ContainsAny(text, "?#@") {
		return &valueError{fmt.Sprintf("%q is not a base URL", text), "use a value such as https://berth.example:7460"}
	}
	return nil
}
