package main

// handwrittenRoutes describes the routes that the schema omits or describes differently. A test in package
// api compares them with the served routes.
func handwrittenRoutes() map[string]map[string]object {
	return map[string]map[string]object{
		"/v1/allocs/{alloc_id}/exec":     {"get": execRoute()},
		"/v1/machines/{machine}/console": {"get": machineConsoleRoute()},
		"/v1/allocs/{alloc_id}/attach":   {"get": attachRoute()},
		"/v1/allocs/{alloc_id}/logs":     {"get": logsRoute()},
		"/v1/allocs/{alloc_id}/read":     {"get": readRoute()},
		"/v1/allocs/{alloc_id}/export":   {"get": exportRoute()},
		"/v1/operator/snapshot":          {"get": saveRoute(), "put": restoreRoute()},
		"/v1/images/{name}":              {"put": importRoute()},
		"/v1/metrics":                    {"get": metricsRoute()},
		"/v1/prometheus/agents":          {"get": targetsRoute("Agents", "the agents that serve metrics")},
		"/v1/prometheus/services": {"get": targetsRoute("Services", "the instances of services",
			parameter("query", "namespace", "Namespace; may be repeated. Default: all that the caller may read.", "string"),
			parameter("query", "service", "Service; may be repeated. Default: all.", "string"),
			parameter("query", "tag", "Required tag; may be repeated.", "string"))},
		"/v1/openapi.json": {"get": openAPIRoute()},

		"/.well-known/jwks.json":            {"get": wellKnownRoute("JWKS", "The public keys that verify workload identities.")},
		"/.well-known/openid-configuration": {"get": wellKnownRoute("Discovery", "OpenID Connect discovery, if server.identity_issuer is set.")},
	}
}

func operation(id, tag, summary string, parameters []any, ok object) object {
	op := object{"operationId": id, "tags": []any{tag}, "summary": summary, "responses": object{"200": ok}}
	if len(parameters) > 0 {
		op["parameters"] = parameters
	}
	return op
}

func parameter(in, name, description, kind string) object {
	p := object{"name": name, "in": in, "description": description, "schema": object{"type": kind}}
	if in == "path" {
		p["required"] = true
	}
	return p
}

func allocID() object {
	return parameter("path", "alloc_id", "ID or unique prefix of an allocation.", "string")
}

func execRoute() object {
	op := operation("AllocService_Exec", "Alloc", "Exec runs a command in a task, over a WebSocket.", []any{allocID()}, object{})
	op["description"] = "Every message is an ExecFrame as JSON text. The first one, from the client, is " +
		"{\"start\": {\"task\": ..., \"command\": [...], \"tty\": true, \"size\": {\"columns\": 80, \"rows\": 24}, \"env\": {...}}}. " +
		"Then the client sends {\"stdin\": <base64>}, {\"stdin_close\": true} and {\"resize\": {...}}, the server {\"stdout\": <base64>}, " +
		"{\"stderr\": <base64>} and last {\"exit\": {\"code\": 0, \"signal\": 0}}. A session that fails ends with an Error and a close."
	op["responses"] = object{"101": object{"description": "The session starts."}}
	return op
}

func attachRoute() object {
	op := operation("AllocService_Attach", "Alloc", "Attach connects to a task's console or display over a WebSocket.", []any{allocID()}, object{})
	op["description"] = "Every message is an AttachFrame as JSON text. The first one, from the client, is " +
		"{\"start\": {\"task\": ..., \"channel\": \"console\"}} (or \"vnc\"). Then both sides send {\"data\": <base64>}, " +
		"and the server last {\"done\": true}. A session that fails ends with an Error and a close."
	op["responses"] = object{"101": object{"description": "The session starts."}}
	return op
}

func machineConsoleRoute() object {
	op := operation("MachineService_AttachMachine", "Machine", "AttachMachine connects to a machine's serial console over a WebSocket.",
		[]any{parameter("path", "machine", "Name, ID or unique ID prefix.", "string")}, object{})
	op["description"] = "Every message is a MachineConsoleFrame as JSON text. The client's first is {\"start\": {\"recorded\": false}}. " +
		"Then both sides send {\"data\": <base64>}. A session that fails ends with an Error and a close."
	op["responses"] = object{"101": object{"description": "The session starts."}}
	return op
}

func logsRoute() object {
	return operation("AllocService_Logs", "Alloc", "Logs streams a task's output as raw bytes, or as frames if the client accepts application/x-ndjson.", []any{
		allocID(),
		parameter("query", "task", "May be empty if the group has one task.", "string"),
		parameter("query", "stream", "stdout (default) or stderr.", "string"),
		parameter("query", "follow", "Keep streaming new output.", "boolean"),
		parameter("query", "tail_bytes", "Start this many bytes before the end. Default: 10 KiB, unless from_start is set.", "integer"),
		parameter("query", "tail_lines", "Start this many lines before the end. Overrides tail_bytes.", "integer"),
		parameter("query", "from_start", "Start at the oldest retained output.", "boolean"),
		parameter("query", "since", "Only lines written at or after this time (RFC 3339).", "string"),
		parameter("query", "timestamps", "Set the time of each frame.", "boolean"),
		parameter("query", "cursor", "Continue after the frame with this cursor. Frames have cursors if the parameter is present, even if it is empty.", "string"),
	}, bytesOrFrames("text/plain", "berth.v1.LogFrame"))
}

func readRoute() object {
	return operation("AllocService_ReadFile", "Alloc", "ReadFile streams a file as raw bytes, or as chunks if the client accepts application/x-ndjson.", []any{
		allocID(),
		parameter("query", "path", "Path relative to the allocation directory.", "string"),
		parameter("query", "offset", "Start at this byte.", "integer"),
		parameter("query", "limit", "Maximum number of bytes. 0: to the end.", "integer"),
		parameter("query", "follow", "Keep streaming appended data.", "boolean"),
	}, bytesOrFrames("application/octet-stream", "berth.v1.FileChunk"))
}

func exportRoute() object {
	return operation("BackupService_ExportAlloc", "Backup", "ExportAlloc streams a VM's disk, or the whole VM with format ova, as a file, or as frames if the client accepts application/x-ndjson.", []any{
		allocID(),
		parameter("query", "task", "May be empty if the group has one task.", "string"),
		parameter("query", "disk", "May be empty if the VM has one disk, or when exporting the whole VM.", "string"),
		parameter("query", "format", "qcow2 (default), raw, or ova to export the whole VM.", "string"),
		parameter("query", "snapshot", "Export the disks as of this snapshot. Empty: their current state.", "string"),
		parameter("query", "consistent", "Freeze the file systems through the guest agent while the copy starts.", "boolean"),
	}, bytesOrFrames("application/octet-stream", "berth.v1.CopyFrame"))
}

func bytesOrFrames(mediaType, frame string) object {
	types := content(mediaType, object{"type": "string", "format": "binary"})
	types["application/x-ndjson"] = object{"schema": ref(frame)}
	return object{"description": "The raw bytes. The connection is aborted if they are incomplete.", "content": types}
}

func saveRoute() object {
	return operation("OperatorService_SaveSnapshot", "Operator", "SaveSnapshot returns a snapshot of the whole state as a file.",
		[]any{parameter("query", "stale", "Let any server return its local state.", "boolean")},
		object{"description": "The snapshot.", "content": content("application/octet-stream", object{"type": "string", "format": "binary"})})
}

func restoreRoute() object {
	op := operation("OperatorService_RestoreSnapshot", "Operator", "RestoreSnapshot replaces the whole state with a snapshot.", nil, object{
		"description": "The restored snapshot.",
		"content": content("application/json", object{"type": "object", "properties": map[string]any{
			"revision":   object{"type": "string", "format": "uint64"},
			"cluster_id": object{"type": "string"},
		}}),
	})
	op["requestBody"] = object{
		"required": true, "content": content("application/octet-stream", object{"type": "string", "format": "binary"}),
	}
	return op
}

func importRoute() object {
	op := operation("ImageService_ImportImage", "Image", "ImportImage uploads an image. Omitted properties are detected from its content.", []any{
		parameter("path", "name", "Name of the image.", "string"),
		parameter("query", "arch", "amd64 or arm64.", "string"),
		parameter("query", "checksum", "Expected checksum of the body, as sha256:... or sha512:...", "string"),
		parameter("query", "description", "Human-readable description.", "string"),
		parameter("query", "firmware", "bios or uefi, if the image boots only with that firmware.", "string"),
		parameter("query", "format", "qcow2, raw, vmdk, vdi, vhdx, iso, ova or file.", "string"),
		parameter("query", "namespace", "The namespace that owns the image, unless the caller has image-write and private is not set. Empty: default.", "string"),
		parameter("query", "os", "Operating system, such as linux or windows.", "string"),
		parameter("query", "private", "Store the image in the namespace even though the caller has image-write.", "boolean"),
	}, object{"description": "The stored image.", "content": content("application/json", ref("berth.v1.Image"))})
	op["requestBody"] = object{
		"required": true, "content": content("application/octet-stream", object{"type": "string", "format": "binary"}),
	}
	return op
}

func metricsRoute() object {
	return operation("Metrics", "Status", "Prometheus metrics of the responding server.", nil,
		object{"description": "The metrics.", "content": content("text/plain", object{"type": "string"})})
}

func targetsRoute(name, what string, parameters ...any) object {
	return operation("Prometheus"+name, "Status", "Lists "+what+" for Prometheus's HTTP service discovery.", parameters,
		object{"description": "The targets.", "content": content("application/json", object{"type": "array", "items": object{"type": "object"}})})
}

func openAPIRoute() object {
	return operation("OpenAPI", "Status", "This document.", nil,
		object{"description": "The document.", "content": content("application/json", object{"type": "object"})})
}

func wellKnownRoute(name, summary string) object {
	return operation("KeyringService_"+name, "Keyring", summary, nil,
		object{"description": "The document.", "content": content("application/json", object{"type": "object"})})
}
