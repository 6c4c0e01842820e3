// Package adopttest creates small etcd data directories for tests, on any vfs.FS. A directory can be in
// any state that etcd leaves behind after a shutdown or a crash. The package is built on the packages
// that implement the file formats and does not use package adopt.
package adopttest
