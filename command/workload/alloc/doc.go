// Package alloc implements `berth alloc`, and the commands that connect to a task: `ssh`, `port-forward`, `cp` and `debug`.
package alloc
