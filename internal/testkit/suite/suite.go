// Package suite assigns tests to the tiers `make test`, `make test-full` and `make test-release`.
// Each tier includes the one before it. Only tests import this package.
package suite

import (
	"os"
	"testing"
)

// The messages of a test that is skipped because it belongs to a later tier.
const (
	SkipReason        = "runs in make test-full"
	ReleaseSkipReason = "runs in make test-release"
)

// IsFull reports whether the full or the release tier is running. BERTH_TEST_FULL=1 selects the former.
func IsFull() bool { return os.Getenv("BERTH_TEST_FULL") == "1" || IsRelease() }

// IsRelease reports whether the release tier is running, which BERTH_TEST_RELEASE=1 selects.
//
// A test that does less in the full tier must report the rest as a subtest that calls [Release].
// Otherwise make test-release takes the full tier's result, and does not run the test again.
func IsRelease() bool { return os.Getenv("BERTH_TEST_RELEASE") == "1" }

// The names of the tiers.
const (
	QuickTier   = "quick"
	FullTier    = "full"
	ReleaseTier = "release"
)

// Tier returns the name of the tier that is running.
func Tier() string {
	switch {
	case IsRelease():
		return ReleaseTier
	case IsFull():
		return FullTier
	}
	return QuickTier
}

// Full skips the test in make test.
func Full(t testing.TB) {
	t.Helper()
	if !IsFull() {
		t.Skip(SkipReason)
	}
}

// Release skips the test unless the release tier is running.
func Release(t testing.TB) {
	t.Helper()
	if !IsRelease() {
		t.Skip(ReleaseSkipReason)
	}
}

// Quick reports whether a test should use fewer seeds and rounds. That is the case in make test,
// and with -short, which the race detector run sets.
func Quick() bool { return !IsFull() || testing.Short() }

// Size returns quick if Quick reports true, and full otherwise. Tests use it to scale the number
// of seeds, rounds or nodes.
func Size[T any](quick, full T) T {
	if Quick() {
		return quick
	}
	return full
}
