// Pause waits until it is terminated. It keeps a pod's namespaces alive, in place of Kubernetes' own pause image,
// which the tests would have to download.
package main

import (
	"os"
	"os/signal"
	"syscall"
)

func main() {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM, os.Interrupt)
	<-stop
}
