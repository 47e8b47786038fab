package northbound

import (
	"reflect"
	"strings"

	"github.com/ovn-kubernetes/libovsdb/model"
)

// The models have only the columns that Berth writes, so they fit every schema since OVN 22.12.
//
// A member column, tagged json:"-", lists a row's children and can have thousands of elements.
// libovsdb copies a row through JSON for every update, so its cache holds no members, and an update
// event has just the members that were added or removed. That keeps the work for one port
// independent of the number of ports. The index in index.go holds the members.

// The tables.
const (
	tableSwitch         = "Logical_Switch"
	tableSwitchPort     = "Logical_Switch_Port"
	tablePortGroup      = "Port_Group"
	tableACL            = "ACL"
	tableQoS            = "QoS"
	tableDHCP           = "DHCP_Options"
	tableMirror         = "Mirror"
	tableRouter         = "Logical_Router"
	tableRouterPort     = "Logical_Router_Port"
	tableRoute          = "Logical_Router_Static_Route"
	tablePolicy         = "Logical_Router_Policy"
	tableNAT            = "NAT"
	tableLoadBalancer   = "Load_Balancer"
	tableGatewayChassis = "Gateway_Chassis"
)

// table describes a table. memberOf is the column in which parents list its rows.
type table struct {
	model    model.Model
	memberOf string
}

var tables = map[string]table{
	tableSwitch:         {model: &logicalSwitch{}},
	tableSwitchPort:     {&switchPort{}, "ports"},
	tablePortGroup:      {model: &portGroup{}},
	tableACL:            {&acl{}, "acls"},
	tableQoS:            {&qos{}, "qos_rules"},
	tableDHCP:           {model: &dhcpOptions{}},
	tableMirror:         {model: &mirrorRule{}},
	tableRouter:         {model: &logicalRouter{}},
	tableRouterPort:     {&routerPort{}, "ports"},
	tableRoute:          {&staticRoute{}, "static_routes"},
	tablePolicy:         {&routerPolicy{}, "policies"},
	tableNAT:            {&nat{}, "nat"},
	tableLoadBalancer:   {&loadBalancer{}, "load_balancer"},
	tableGatewayChassis: {&gatewayChassis{}, "gateway_chassis"},
}

type logicalSwitch struct {
	UUID          string            `ovsdb:"_uuid"`
	ExternalIDs   map[string]string `ovsdb:"external_ids"`
	Name          string            `ovsdb:"name"`
	OtherConfig   map[string]string `ovsdb:"other_config"`
	Ports         []string          `ovsdb:"ports" json:"-"`
	ACLs          []string          `ovsdb:"acls" json:"-"`
	QoS           []string          `ovsdb:"qos_rules" json:"-"`
	LoadBalancers []string          `ovsdb:"load_balancer" json:"-"`
}

type switchPort struct {
	UUID         string            `ovsdb:"_uuid"`
	ExternalIDs  map[string]string `ovsdb:"external_ids"`
	Name         string            `ovsdb:"name"`
	Type         string            `ovsdb:"type"`
	Enabled      *bool             `ovsdb:"enabled"`
	Addresses    []string          `ovsdb:"addresses"`
	PortSecurity []string          `ovsdb:"port_security"`
	Options      map[string]string `ovsdb:"options"`
	VLAN         *int              `ovsdb:"tag_request"`
	DHCPv4       *string           `ovsdb:"dhcpv4_options"`
	DHCPv6       *string           `ovsdb:"dhcpv6_options"`
	Mirrors      []string          `ovsdb:"mirror_rules"`
}

type portGroup struct {
	UUID        string            `ovsdb:"_uuid"`
	ExternalIDs map[string]string `ovsdb:"external_ids"`
	Name        string            `ovsdb:"name"`
	Ports       []string          `ovsdb:"ports" json:"-"`
	ACLs        []string          `ovsdb:"acls" json:"-"`
}

type acl struct {
	UUID        string            `ovsdb:"_uuid"`
	ExternalIDs map[string]string `ovsdb:"external_ids"`
	Direction   string            `ovsdb:"direction"`
	Priority    int               `ovsdb:"priority"`
	Match       string            `ovsdb:"match"`
	Action      string            `ovsdb:"action"`
	Options     map[string]string `ovsdb:"options"`
}

type qos struct {
	UUID        string            `ovsdb:"_uuid"`
	ExternalIDs map[string]string `ovsdb:"external_ids"`
	Direction   string            `ovsdb:"direction"`
	Priority    int               `ovsdb:"priority"`
	Match       string            `ovsdb:"match"`
	Action      map[string]int    `ovsdb:"action"`
	Bandwidth   map[string]int    `ovsdb:"bandwidth"`
}

type dhcpOptions struct {
	UUID        string            `ovsdb:"_uuid"`
	ExternalIDs map[string]string `ovsdb:"external_ids"`
	CIDR        string            `ovsdb:"cidr"`
	Options     map[string]string `ovsdb:"options"`
}

type mirrorRule struct {
	UUID        string            `ovsdb:"_uuid"`
	ExternalIDs map[string]string `ovsdb:"external_ids"`
	Name        string            `ovsdb:"name"`
	Filter      string            `ovsdb:"filter"`
	Sink        string            `ovsdb:"sink"`
	Type        string            `ovsdb:"type"`
	Index       int               `ovsdb:"index"`
}

type logicalRouter struct {
	UUID          string            `ovsdb:"_uuid"`
	ExternalIDs   map[string]string `ovsdb:"external_ids"`
	Name          string            `ovsdb:"name"`
	Enabled       *bool             `ovsdb:"enabled"`
	Options       map[string]string `ovsdb:"options"`
	Ports         []string          `ovsdb:"ports" json:"-"`
	Routes        []string          `ovsdb:"static_routes" json:"-"`
	Policies      []string          `ovsdb:"policies" json:"-"`
	NAT           []string          `ovsdb:"nat" json:"-"`
	LoadBalancers []string          `ovsdb:"load_balancer" json:"-"`
}

type routerPort struct {
	UUID           string            `ovsdb:"_uuid"`
	ExternalIDs    map[string]string `ovsdb:"external_ids"`
	Name           string            `ovsdb:"name"`
	Enabled        *bool             `ovsdb:"enabled"`
	MAC            string            `ovsdb:"mac"`
	Networks       []string          `ovsdb:"networks"`
	Peer           *string           `ovsdb:"peer"`
	Options        map[string]string `ovsdb:"options"`
	RA             map[string]string `ovsdb:"ipv6_ra_configs"`
	GatewayChassis []string          `ovsdb:"gateway_chassis" json:"-"`
}

type staticRoute struct {
	UUID        string            `ovsdb:"_uuid"`
	ExternalIDs map[string]string `ovsdb:"external_ids"`
	Prefix      string            `ovsdb:"ip_prefix"`
	Nexthop     string            `ovsdb:"nexthop"`
	OutputPort  *string           `ovsdb:"output_port"`
}

type routerPolicy struct {
	UUID        string            `ovsdb:"_uuid"`
	ExternalIDs map[string]string `ovsdb:"external_ids"`
	Priority    int               `ovsdb:"priority"`
	Match       string            `ovsdb:"match"`
	Action      string            `ovsdb:"action"`
	Nexthops    []string          `ovsdb:"nexthops"`
	Options     map[string]string `ovsdb:"options"`
}

type nat struct {
	UUID        string            `ovsdb:"_uuid"`
	ExternalIDs map[string]string `ovsdb:"external_ids"`
	Type        string            `ovsdb:"type"`
	ExternalIP  string            `ovsdb:"external_ip"`
	LogicalIP   string            `ovsdb:"logical_ip"`
}

type loadBalancer struct {
	UUID        string            `ovsdb:"_uuid"`
	ExternalIDs map[string]string `ovsdb:"external_ids"`
	Name        string            `ovsdb:"name"`
	Protocol    *string           `ovsdb:"protocol"`
	VIPs        map[string]string `ovsdb:"vips"`
	Options     map[string]string `ovsdb:"options"`
}

type gatewayChassis struct {
	UUID        string            `ovsdb:"_uuid"`
	ExternalIDs map[string]string `ovsdb:"external_ids"`
	Name        string            `ovsdb:"name"`
	Chassis     string            `ovsdb:"chassis_name"`
	Priority    int               `ovsdb:"priority"`
}

// column is a field of a model, other than its UUID.
type column struct {
	name   string
	field  int
	member bool
}

// tableOf and columnsOf describe the type of a model.
var tableOf, columnsOf = func() (map[reflect.Type]string, map[reflect.Type][]column) {
	names, columns := map[reflect.Type]string{}, map[reflect.Type][]column{}
	for name, t := range tables {
		pointer := reflect.TypeOf(t.model)
		names[pointer] = name
		for field := range pointer.Elem().Fields() {
			if tag := field.Tag.Get("ovsdb"); !strings.HasPrefix(tag, "_") {
				columns[pointer] = append(columns[pointer], column{tag, field.Index[0], field.Tag.Get("json") == "-"})
			}
		}
	}
	return names, columns
}()

// Every model starts with its UUID and its external IDs.

func uuidOf(m model.Model) string { return reflect.ValueOf(m).Elem().Field(0).String() }

func externalIDsOf(m model.Model) *map[string]string {
	return reflect.ValueOf(m).Elem().Field(1).Addr().Interface().(*map[string]string)
}

func (c column) of(m model.Model) reflect.Value { return reflect.ValueOf(m).Elem().Field(c.field) }
