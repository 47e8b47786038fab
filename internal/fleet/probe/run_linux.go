package probe

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"
)

// Run runs the probe that args name, and writes its result. It returns an error only if it has no result.
func Run(args []string, out io.Writer) error {
	var (
		r   Result
		err error
	)
	switch n := len(args); {
	case n == 1 && args[0] == "serve":
		return serve(os.Getenv("BERTH_PORT_" + strings.ToUpper(PortName)))
	case n == 2 && args[0] == "cores":
		err = checkCores(args[1])
	case n == 3 && args[0] == "write":
		r.Value, err = write(args[1], args[2])
	case n == 3 && args[0] == "read":
		err = read(args[1], args[2])
	case n == 2 && args[0] == "network":
		r, err = network(args[1], time.Second)
	case n >= 1 && args[0] == "nvidia":
		r.Diagnosed, err = checkNVIDIA("/dev/nvidia[0-9]*", n > 1)
	case n >= 3 && args[0] == "open":
		err = openDevices(count(args[1]), args[2:])
	case n == 1 && args[0] == "vf":
		err = checkLink(os.Getenv("BERTH_VF0_INTERFACE"))
	case n == 3 && args[0] == "granted":
		err = checkGranted(args[1], count(args[2]))
	default:
		return fmt.Errorf("unknown probe %q", args)
	}
	if err != nil {
		r.Error = err.Error()
	}
	return json.NewEncoder(out).Encode(r)
}

// count returns at least 1, so that a probe never passes without a device.
func count(text string) int {
	n, _ := strconv.Atoi(text)
	return max(n, 1)
}
