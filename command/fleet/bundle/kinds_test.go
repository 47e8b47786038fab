package bundle

import _ "github.com/berthd/berth/internal/core/kinds" // registers the kinds, which the tests look up by name
