package vfs

import "os"

// WriterProbe detects processes that have a file open for writing, even after the file is renamed.
type WriterProbe struct{ file *os.File }

// ProbeWriters opens a probe for the named file.
func ProbeWriters(name string) (WriterProbe, error) {
	file, err := openOS(name, os.O_RDONLY)
	if err != nil {
		return WriterProbe{}, err
	}
	return WriterProbe{file.f}, nil
}

// HasWriter reports whether the file is open for writing. It is false where the system cannot tell.
func (p WriterProbe) HasWriter() bool { return hasWriter(p.file) }

// Close releases the probe.
func (p WriterProbe) Close() error { return p.file.Close() }
