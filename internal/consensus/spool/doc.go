// Package spool queues raft messages in temporary files. A leader uses it for forwarded proposals that do not fit
// into its memory; ADR 14 has the reasons.
//
// Messages are appended to one file while an older file is read. A file is closed once it has been read, so a queue
// that never becomes empty still releases its disk space. The files are unlinked as soon as they are created and are
// never synced, because raft allows a proposal to be lost in a crash. An empty Spool has no files and no buffers.
//
// A record is a four-byte length and a payload that is sealed with AES-GCM, under a key that exists only in memory.
// The payload is the time of arrival and the message. Values therefore never reach the disk in plaintext, and a
// damaged record cannot become a raft entry.
package spool
