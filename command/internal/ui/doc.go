// Package ui formats the output of the berth command: tables that fit the terminal, progress
// lines, colours, quantities, JSON and templates. It knows nothing about flags or the API client.
// Table cells never contain control characters, so text from a cluster cannot inject escape
// sequences through them.
package ui
