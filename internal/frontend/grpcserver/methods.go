package grpcserver

import (
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// methods is the method table of a Server. It does not change after the first connection.
type methods struct {
	byName   map[string]*target
	services map[string]struct{}
}

func newMethods() methods {
	return methods{byName: map[string]*target{}, services: map[string]struct{}{}}
}

// target is a method and its handler.
type target struct {
	name string
	// If the single field is set, the client sends one message and the handler is the unary field. Otherwise the
	// handler is the open field.
	single     bool
	unary      func(*Call)
	open       func(*Stream) (StreamHandler, error)
	registered *registration // set by RegisterService; nil for an inline handler
}

func (m *methods) add(t *target) {
	if service, _, ok := splitName(t.name); ok {
		m.services[service] = struct{}{}
	}
	if old := m.byName[t.name]; old == nil || old.registered != nil {
		m.byName[t.name] = t
	}
}

// HandleUnary sets the handler of a method, "/package.Service/Method". The handler h runs on the
// connection's reader goroutine and must not block, because all further input waits for it. Each Call
// must get exactly one response, either from h or later.
func (s *Server) HandleUnary(fullMethod string, h func(*Call)) {
	s.methods.add(&target{name: fullMethod, unary: h, single: true})
}

// HandleStream sets the handler of a method whose client may send any number of messages. The open function
// runs on the reader goroutine when the headers have arrived. If it returns an error, the stream ends
// with that error's status.
func (s *Server) HandleStream(fullMethod string, open func(*Stream) (StreamHandler, error)) {
	s.methods.add(&target{name: fullMethod, open: open})
}

// splitName splits "/service/method".
func splitName(path string) (service, method string, ok bool) {
	rest, ok := strings.CutPrefix(path, "/")
	slash := strings.LastIndexByte(rest, '/')
	if !ok || slash < 0 {
		return "", "", false
	}
	return rest[:slash], rest[slash+1:], true
}

// unknown returns the status for an unknown path.
func (m *methods) unknown(path string) *status.Status {
	service, method, ok := splitName(path)
	text := fmt.Sprintf("unknown service %v", service)
	if !ok {
		text = fmt.Sprintf("malformed method name: %q", path)
	} else if _, known := m.services[service]; known {
		text = fmt.Sprintf("unknown method %v for service %v", method, service)
	}
	return status.New(codes.Unimplemented, text)
}
