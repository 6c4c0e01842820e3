// Command etcdutl works on a member's files while the member is stopped.
package main

import (
	"os"

	"keelson/internal/keyring"
	"keelson/internal/lifecycle"
	"keelson/internal/utl"
)

func main() {
	os.Exit(utl.Main(os.Args[1:], utl.Outside{
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Getenv: os.Getenv, RunProgram: keyring.RunProgram,
		HoldSignals: lifecycle.HoldSignals,
	}))
}
