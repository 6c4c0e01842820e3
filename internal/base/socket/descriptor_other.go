//go:build !unix

package socket

import "net"

// fromDescriptor returns nil, because Go has no nonblocking write on this system.
func fromDescriptor(net.Conn) Nonblocking { return nil }
