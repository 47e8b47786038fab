package tenantnet

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
)

var notInHostName = regexp.MustCompile(`[^a-z0-9]+`)

// HostName returns the default host name of an instance, "GROUP-INDEX", as one DNS label.
func HostName(group string, index uint32) string {
	label := strings.Trim(notInHostName.ReplaceAllString(strings.ToLower(group), "-"), "-")
	return fmt.Sprintf("%.52s-%d", cmp.Or(label, "alloc"), index)
}
