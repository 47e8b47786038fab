// Package declare implements `berth apply`, `get`, `describe` and `delete`, which work on objects of any kind.
package declare
