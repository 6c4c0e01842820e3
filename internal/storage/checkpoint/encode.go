package checkpoint

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
)

// The file has this layout, with little-endian numbers (see the diagram in docs/reference/format/checkpoint.md):
//
//	header   magic, version, flags, length, section count, CRC of these
//	section  name length, data length, name, data, CRC of these
//	...
//	trailer  CRC of all the CRCs above, in order
//
// The trailer ties the parts together. It covers the CRCs instead of the bytes because the CRC of
// any data followed by its own CRC is a constant, so a CRC of the bytes would not detect a file
// that mixes the parts of two checkpoints.
const (
	magic         = "KEELCKPT"
	formatVersion = 1

	headerBytes        = 8 + 4 + 4 + 8 + 4 + crcBytes
	sectionHeaderBytes = 4 + 8
	crcBytes           = 4
	minFileBytes       = headerBytes + crcBytes

	// maxFileBytes limits the memory used to read a damaged file. Only leases grow with the number of
	// clients, and a million leases take 50 MB.
	maxFileBytes = 1 << 30
	maxNameBytes = 255
)

// The first three sections always exist, in this order.
const (
	stateSection = "state"
	confSection  = "confstate"
	logSection   = "log"

	ownSections = 3
	stateFields = 5
	stateBytes  = stateFields * 8
)

// checksum returns the CRC-32C of b.
func checksum(b []byte) uint32 {
	return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli))
}

// Encode returns the content of the checkpoint file.
func (c *Checkpoint) Encode() ([]byte, error) {
	size, err := c.encodedBytes()
	if err != nil {
		return nil, err
	}
	b := make([]byte, 0, size)
	b = append(b, magic...)
	b = binary.LittleEndian.AppendUint32(b, formatVersion)
	b = binary.LittleEndian.AppendUint32(b, 0)
	b = binary.LittleEndian.AppendUint64(b, uint64(size))
	b = binary.LittleEndian.AppendUint32(b, uint32(ownSections+len(c.Sections)))
	b = binary.LittleEndian.AppendUint32(b, checksum(b))
	sums := slices.Clone(b[headerBytes-crcBytes:])

	state := make([]byte, 0, stateBytes)
	for _, v := range c.fixed() {
		state = binary.LittleEndian.AppendUint64(state, v)
	}
	own := [ownSections]Section{{stateSection, state}, {confSection, c.ConfState}, {logSection, c.Log}}
	for _, s := range slices.Concat(own[:], c.Sections) {
		b = appendSection(b, s)
		sums = append(sums, b[len(b)-crcBytes:]...)
	}
	return binary.LittleEndian.AppendUint32(b, checksum(sums)), nil
}

// encodedBytes returns the length of the file. It returns an error if Decode would reject the
// result.
func (c *Checkpoint) encodedBytes() (int, error) {
	size := minFileBytes + sectionBytes(stateSection, stateBytes) +
		sectionBytes(confSection, len(c.ConfState)) + sectionBytes(logSection, len(c.Log))
	names := map[string]bool{stateSection: true, confSection: true, logSection: true}
	for _, s := range c.Sections {
		if s.Name == "" || len(s.Name) > maxNameBytes || names[s.Name] {
			return 0, fmt.Errorf("checkpoint section name %q is empty, too long or taken", s.Name)
		}
		names[s.Name] = true
		size += sectionBytes(s.Name, len(s.Data))
	}
	if size > maxFileBytes {
		return 0, fmt.Errorf("checkpoint of %d bytes is over the limit of %d", size, maxFileBytes)
	}
	return size, nil
}

func sectionBytes(name string, dataBytes int) int {
	return sectionHeaderBytes + len(name) + dataBytes + crcBytes
}

func appendSection(b []byte, s Section) []byte {
	start := len(b)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(s.Name)))
	b = binary.LittleEndian.AppendUint64(b, uint64(len(s.Data)))
	b = append(b, s.Name...)
	b = append(b, s.Data...)
	return binary.LittleEndian.AppendUint32(b, checksum(b[start:]))
}
