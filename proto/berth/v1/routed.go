package berthv1

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
)

// ServiceHash returns the value that stands for a service in RoutedServices.
func ServiceHash(namespace, service string) uint64 {
	sum := sha256.Sum256([]byte(namespace + "/" + service))
	return binary.BigEndian.Uint64(sum[:])
}

// Has reports whether the list contains a service.
func (x *RoutedServices) Has(namespace, service string) bool {
	_, found := slices.BinarySearch(x.GetHashes(), ServiceHash(namespace, service))
	return found
}
