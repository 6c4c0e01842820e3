//go:build !linux

package server

func giveWay() {}
