// Package testing groups the helpers that tests share, such as a fake clock, golden files and a checker
// for recorded histories. Only tests may import them.
//
// The packages in this directory may import every subsystem.
package testing
