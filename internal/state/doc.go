// Package state is the replicated state machine: (state, entry) -> (state, result). It contains the
// key space, the leases, the members, the alarms and the users. For each committed entry it decides
// whether the request is permitted, changes the state, and returns the result.
//
// It has no clock, no network, no goroutines and no randomness. Members that apply the same entries
// have the same state, byte for byte (see passwordHash for the only exception). The result of an
// entry therefore never depends on local conditions, such as free disk space.
//
// Related changes to two stores, such as a lease and its keys, are made in one entry. A rejected
// request changes nothing and is reported in Result.Err. If Apply itself returns an error, which is
// either a storage error or an *InvalidEntryError, the member must stop.
//
// # Subsystem
//
// This directory is the subsystem for replicated data: the key space (mvcc), watches, leases, users,
// members and alarms. The service for state/X is usually server/Xsvc. This subsystem may import base,
// config, telemetry and storage.
package state
