package securitykind_test

import _ "github.com/berthd/berth/internal/core/kinds" // registers the kinds, which the tests look up by name
