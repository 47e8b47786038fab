package daemon

import (
	"cmp"
	"net"
	"strconv"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/command/config"
)

func imagePeers(c config.ImagePeers) agent.ImagePeers {
	if !c.Enabled {
		return agent.ImagePeers{}
	}
	return agent.ImagePeers{Address: net.JoinHostPort(c.Address, strconv.Itoa(cmp.Or(c.Port, config.PortImagePeers))), UploadLimit: int64(c.UploadLimit) << 20}
}
