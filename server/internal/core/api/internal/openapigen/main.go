// Command openapigen generates server/internal/core/api/openapi.json from the output of protoc-gen-openapiv3. It
// adds what the plugin cannot derive from the schema: field names as served, Berth's error type,
// line and byte streams, headers and hand-written routes. `go generate ./server/internal/core/api` runs both.
package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func main() {
	root := flag.String("root", ".", "root of the repository")
	flag.Parse()
	if err := generate(*root); err != nil {
		fmt.Fprintln(os.Stderr, "openapigen:", err)
		os.Exit(1)
	}
}

// generate writes the finished document.
func generate(root string) error {
	raw, err := rawDocument(root)
	if err != nil {
		return err
	}
	finished, err := finish(raw)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(root, "server", "internal", "core", "api", "openapi.json"), finished, 0o644)
}

// rawDocument runs the plugin in a temporary directory and merges its output. The plugin writes
// one document per proto file that has services.
func rawDocument(root string) (object, error) {
	temp, err := os.MkdirTemp("", "openapigen")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	var files []string
	for _, file := range berthv1.PublicFiles() {
		files = append(files, file.Path())
	}
	protogen := exec.Command("go", "run", "./hack/protogen", "-out", temp, "-only", strings.Join(files, ","), ".build/tools/protoc-gen-openapiv3")
	protogen.Dir = root
	if out, err := protogen.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("running %s: %w\n%s", protogen, err, out)
	}
	merged := object{}
	for _, file := range berthv1.PublicFiles() {
		data, err := os.ReadFile(filepath.Join(temp, strings.TrimSuffix(file.Path(), ".proto")+".openapi.json"))
		if err != nil {
			return nil, err
		}
		part := map[string]any{}
		if err := json.Unmarshal(data, &part); err != nil {
			return nil, fmt.Errorf("reading the plugin's document of %s: %w", file.Path(), err)
		}
		merge(merged, part)
	}
	return merged, nil
}

// merge merges the document other into the document into. Tag lists are concatenated. Any other
// member that is in both documents, such as a shared message, is assumed to be identical.
func merge(into, other map[string]any) {
	for name, incoming := range other {
		switch existing := into[name].(type) {
		case map[string]any:
			if m, ok := incoming.(map[string]any); ok {
				merge(existing, m)
			}
		case []any:
			if list, ok := incoming.([]any); ok && name == "tags" {
				into[name] = append(existing, list...)
			}
		default:
			into[name] = incoming
		}
	}
}

// finish turns the plugin's document into the served one. The output is deterministic, because
// maps are written in key order.
func finish(doc object) ([]byte, error) {
	doc["info"] = info()
	finishTags(doc["tags"])
	doc["servers"] = []any{object{"url": "/", "description": "The server that this document came from."}}
	if err := finishPaths(doc.object("paths")); err != nil {
		return nil, err
	}
	finishSchemas(doc.object("components"))
	rename(doc, snakeNames())
	refineRequests(doc.object("paths"))
	addKinds(doc)
	refineSchemas(doc.object("components").object("schemas"))
	doc.object("components")["securitySchemes"] = object{"token": object{"type": "http", "scheme": "bearer"}}
	doc["security"] = []any{object{"token": []any{}}, object{}} // optional, because access control may be off
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", " ")
	err := encoder.Encode(doc)
	return out.Bytes(), err
}
