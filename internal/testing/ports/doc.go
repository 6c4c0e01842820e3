// Package ports reserves TCP ports of 127.0.0.1 for servers that tests start later, or start again.
//
// The ports are below the ephemeral ones, so the kernel gives them to no other socket. Test binaries
// run at the same time. They exclude each other by binding the UDP port with the same number.
package ports
