// Command etcdutl works on a member's files while the member is stopped.
package main

import (
	"os"

	"keelson/internal/base/lifecycle"
	"keelson/internal/cli/etcdutl"
	"keelson/internal/storage/encryption/keyring"
)

func main() {
	os.Exit(etcdutl.Main(os.Args[1:], etcdutl.Outside{
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Getenv: os.Getenv, RunProgram: keyring.RunProgram,
		HoldSignals: lifecycle.HoldSignals,
	}))
}
