// This file keeps `go build ./...` out of node_modules. The directory has no Go code.
module github.com/berthd/berth/ui
