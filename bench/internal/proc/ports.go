package proc

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
)

// Members use ports below the ephemeral range, which starts at 32768 on Linux. While a member is down, its
// clients keep dialing its port. If that port were ephemeral, the kernel could choose it as the local port of
// such a connection, and the member could not listen on it again. Ports from 15000 up belong to the tests of
// other modules, which may run at the same time.
const lowestPort, highestPort = 10_000, 15_000

func freePorts(n int) ([]int, error) {
	var ports []int
	for range 1000 {
		port := lowestPort + rand.IntN(highestPort-lowestPort)
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			continue
		}
		defer l.Close() // hold the port until all are found
		ports = append(ports, port)
		if len(ports) == n {
			return ports, nil
		}
	}
	return nil, errors.New("no free ports found on 127.0.0.1")
}
