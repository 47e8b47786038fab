package berthv1

// Key returns "NAMESPACE/NAME".
func (x *PeerService) Key() string { return x.GetNamespace() + "/" + x.GetName() }

// PortOn returns the port on which a gateway serves the imported service.
func (x *ImportedService) PortOn(gateway *PeerGateway) uint32 {
	if x.GetService().GetProtocol() == "tcp" {
		return gateway.GetTcpPort() + x.GetPortOffset()
	}
	return gateway.GetHttpPort()
}

// GatewayTopic returns the topic for the routes of a gateway's replica.
func GatewayTopic(allocID string) *Topic { return &Topic{Topic: &Topic_GatewayOf{GatewayOf: allocID}} }
