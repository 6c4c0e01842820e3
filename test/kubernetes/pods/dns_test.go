//go:build linux

package pods

import (
	"net"
	"net/netip"
	"strings"
	"sync"

	"golang.org/x/net/dns/dnsmessage"
)

const serviceDomain = ".svc.cluster.local."

type endpointSlice struct {
	object
	Endpoints []struct {
		Addresses  []netip.Addr
		Hostname   string
		Conditions struct{ Ready bool }
	}
}

// A nameServer stands in for CoreDNS. Like CoreDNS, it publishes only the endpoints that are marked as ready, so a
// pod that is not ready has a name only if its Service sets publishNotReadyAddresses. Because no kube-proxy runs,
// every Service resolves to its pods, as a headless Service does.
type nameServer struct {
	slices *mirror[endpointSlice]

	mu     sync.Mutex
	frozen map[string]map[string]endpointSlice // the outdated slices of the namespaces that lag
}

func startNameServer(n *node) (*nameServer, error) {
	conn, err := net.ListenPacket("udp", nodeIP+":53")
	if err != nil {
		return nil, err
	}
	s := &nameServer{
		slices: newMirror(n, "/apis/discovery.k8s.io/v1/endpointslices", func(endpointSlice) {}),
		frozen: map[string]map[string]endpointSlice{},
	}
	go func() {
		query := make([]byte, 1500)
		for {
			size, from, err := conn.ReadFrom(query)
			if err != nil {
				panic(err)
			}
			if response := s.respond(query[:size]); response != nil {
				conn.WriteTo(response, from)
			}
		}
	}()
	return s, nil
}

// respond returns the response to a query, or nil if the query is malformed.
func (s *nameServer) respond(query []byte) []byte {
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil || len(m.Questions) != 1 {
		return nil
	}
	m.Response, m.Authoritative, m.RecursionAvailable, m.Additionals = true, true, true, nil
	question := m.Questions[0]
	addresses := s.lookup(question.Name.String())
	if len(addresses) == 0 {
		m.RCode = dnsmessage.RCodeNameError
	}
	for _, address := range addresses {
		if question.Type == dnsmessage.TypeA {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: question.Name, Class: dnsmessage.ClassINET},
				Body:   &dnsmessage.AResource{A: address.As4()},
			})
		}
	}
	response, _ := m.Pack()
	return response
}

// lookup resolves a fully qualified name of the form [POD.]SERVICE.NAMESPACE.svc.cluster.local.
func (s *nameServer) lookup(name string) []netip.Addr {
	name, ok := strings.CutSuffix(strings.ToLower(name), serviceDomain)
	if !ok {
		return nil
	}
	namespace := name[strings.LastIndexByte(name, '.')+1:]
	s.mu.Lock()
	slices, frozen := s.frozen[namespace]
	s.mu.Unlock()
	if !frozen {
		slices = s.slices.current(namespace)
	}
	var addresses []netip.Addr
	for _, slice := range slices {
		service := slice.Metadata.Labels["kubernetes.io/service-name"] + "." + namespace
		for _, e := range slice.Endpoints {
			if e.Conditions.Ready && (name == service || name == e.Hostname+"."+service) {
				addresses = append(addresses, e.Addresses...)
			}
		}
	}
	return addresses
}

// freezeNames makes the name server lag: it keeps serving the current records for the case's namespace, whatever
// happens to the pods, until the returned function is called.
func (c *testCase) freezeNames() (catchUp func()) {
	s := c.node.names
	s.mu.Lock()
	defer s.mu.Unlock()
	s.frozen[c.namespace] = s.slices.current(c.namespace)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.frozen, c.namespace)
	}
}
