package berthv1

import "strings"

// IsGeneratedVariable reports whether a variable holds keys that the leader manages. Users cannot
// create such a name, and neither the API nor templates return the variable.
func IsGeneratedVariable(name string) bool { return strings.HasPrefix(name, "@") }
