package berthv1

// TemplateFunctions lists the template functions beyond those of text/template. Servers validate
// templates against these names, and agents implement them.
var TemplateFunctions = []string{
	"service", "tryService", "var", "tryVar", "env", "api",
	"join", "split", "trim", "lower", "upper", "replace", "contains", "hasPrefix", "hasSuffix",
	"default", "add", "sub", "mul", "quote", "indent", "base64Encode", "base64Decode",
	"toJSON", "parseJSON", "keys", "sorted", "first", "last",
}
