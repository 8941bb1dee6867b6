package settings

// NodePrefix is followed by a node's name; the value is a [Node].
const NodePrefix = "node/"

// Node says where other machines reach a node. Each node publishes its own. An empty address is not served.
type Node struct {
	Advertise string `json:"advertise,omitempty"`
	Leaf      bool   `json:"leaf,omitempty"`
	TCP       string `json:"tcp,omitempty"`
	Bus       string `json:"bus,omitempty"`
	Route     string `json:"route,omitempty"`
	Hub       string `json:"hub,omitempty"`
	HTTP      string `json:"http,omitempty"`
}
