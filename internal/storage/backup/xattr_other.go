//go:build !linux

package backup

import (
	"errors"
	"os"
)

func setXattr(*os.File, string, []byte) error { return errors.ErrUnsupported }
