package etcdctl

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
)

// fakeOperations implements the Operations service, which only Keelson has.
type fakeOperations struct {
	keelsonv1.UnimplementedOperationsServer
	fake *fakeServer
	// The etcd and off fields are set by the "! operations ..." lines of a scenario. The etcd field means that
	// the server lacks this service, and the off field means that it has no encryption key.
	etcd, off bool
}

// fakeStatuses describe one member at different times. Successive requests of a command receive them in turn.
var fakeStatuses = []*keelsonv1.EncryptionStatusResponse{
	{MemberId: fakeMember, PlaintextBytes: 1_800_000_000, PlaintextFiles: 57},
	{
		MemberId:             fakeMember,
		State:                keelsonv1.EncryptionStatusResponse_ENCRYPTING,
		Source:               "file",
		KeyId:                "2026-12-18-a3f1",
		DataKeys:             1,
		NewestDataKeySeconds: 59,
		EncryptedBytes:       300_000_000,
		PlaintextBytes:       15_000_000_000,
		PlaintextFiles:       241,
		OutdatedBytes:        15_000_000_000,
	},
	{
		MemberId:             fakeMember,
		State:                keelsonv1.EncryptionStatusResponse_ENCRYPTED,
		Source:               "file",
		KeyId:                "2026-12-18-a3f1",
		DataKeys:             1,
		NewestDataKeySeconds: 3 * 3600,
		EncryptedBytes:       1_800_000_000,
		PlaintextBytes:       1_700_000_000,
		PlaintextFiles:       6,
	},
	{
		MemberId:             fakeMember,
		State:                keelsonv1.EncryptionStatusResponse_ENCRYPTED,
		Source:               "kms",
		KeyId:                "2026-12-18-a3f1",
		DataKeys:             3,
		NewestDataKeySeconds: 6 * 86400,
		EncryptedBytes:       1_800_000_000,
		SourceError:          "--encryption-key: kms:unix:///run/kms/vault.sock: no response within 3s",
	},
	{
		MemberId:             fakeMember,
		State:                keelsonv1.EncryptionStatusResponse_ROTATING,
		Source:               "file",
		KeyId:                "2026-12-18-a3f1",
		DataKeys:             4,
		NewestDataKeySeconds: 600,
		EncryptedBytes:       1_800_000_000,
		OutdatedBytes:        900_000_000,
	},
	{
		MemberId:             fakeMember,
		State:                keelsonv1.EncryptionStatusResponse_DECRYPTING,
		Source:               "file",
		KeyId:                "2026-12-18-a3f1",
		DataKeys:             4,
		NewestDataKeySeconds: 7200,
		EncryptedBytes:       900_000_000,
		PlaintextBytes:       900_000_000,
		PlaintextFiles:       30,
		OutdatedBytes:        900_000_000,
	},
}

func (o *fakeOperations) EncryptionStatus(
	_ context.Context,
	r *keelsonv1.EncryptionStatusRequest,
) (*keelsonv1.EncryptionStatusResponse, error) {
	if o.etcd {
		return nil, status.Error(codes.Unimplemented, "unknown service keelson.v1.Operations")
	}
	o.fake.note("EncryptionStatus", r)
	o.fake.mu.Lock()
	defer o.fake.mu.Unlock()
	return fakeStatuses[(len(o.fake.mu.calls)-1)%len(fakeStatuses)], nil
}

func (o *fakeOperations) RotateKeys(
	_ context.Context,
	r *keelsonv1.RotateKeysRequest,
) (*keelsonv1.RotateKeysResponse, error) {
	switch {
	case o.etcd:
		return nil, status.Error(codes.Unimplemented, "unknown service keelson.v1.Operations")
	case o.off:
		return nil, status.Error(codes.FailedPrecondition, "this member does not encrypt: start it with --encryption-key")
	}
	o.fake.note("RotateKeys", r)
	return &keelsonv1.RotateKeysResponse{MemberId: fakeMember, DataKey: 2}, nil
}

// fakeScrubs describe one member at different times.
var fakeScrubs = []*keelsonv1.ScrubStatusResponse{
	{MemberId: fakeMember, NextUnixMs: 1_798_000_000_000, EqualIndex: 91136, EqualUnixMs: 1_797_900_000_000},
	{
		MemberId:       fakeMember,
		CompleteUnixMs: 1_797_900_000_000,
		NextUnixMs:     1_798_500_000_000,
		Reading:        true,
		Percent:        41,
		Different:      []uint64{fakeMember + 1},
		Damage: []*keelsonv1.Damage{
			{
				UnixMs: 1_797_890_000_000,
				File:   "m1.etcd/member/revlog/0000000000000012.seg",
				Offset: 4711002,
				Reason: "checksum does not match",
				Repair: "written again",
			},
		},
	},
}

func (o *fakeOperations) ScrubStatus(
	_ context.Context,
	r *keelsonv1.ScrubStatusRequest,
) (*keelsonv1.ScrubStatusResponse, error) {
	o.fake.note("ScrubStatus", r)
	o.fake.mu.Lock()
	defer o.fake.mu.Unlock()
	return fakeScrubs[(len(o.fake.mu.calls)-1)%len(fakeScrubs)], nil
}

func (o *fakeOperations) TLSStatus(
	_ context.Context,
	r *keelsonv1.TLSStatusRequest,
) (*keelsonv1.TLSStatusResponse, error) {
	o.fake.note("TLSStatus", r)
	const now, year = 1_798_000_000_000, 365 * 24 * 3600 * 1000
	own := []*keelsonv1.TLSCertificate{{
		File: "tls.crt", Name: "m1", Fingerprint: "5d11c0ffee", ExpiresUnixMs: now + year,
		Issuer: "new-ca", IssuerFingerprint: "77c2be0042",
	}}
	oldCA := &keelsonv1.TLSCertificate{File: "ca.crt", Name: "old-ca", Fingerprint: "3f9a01beef", ExpiresUnixMs: now - 1}
	newCA := &keelsonv1.TLSCertificate{
		File: "ca.crt", Name: "new-ca", Fingerprint: "77c2be0042", ExpiresUnixMs: now + 10*year,
	}
	clients := &keelsonv1.TLSConnections{Count: 41, Callers: []*keelsonv1.TLSCaller{
		{Name: "api\x1b[2J", Address: "10.0.7.12", Connections: 39},
		{Name: "backup", Connections: 1},
		{Name: "root", Address: "10.0.7.30", Connections: 1},
	}}
	peers := &keelsonv1.TLSConnections{Count: 3, Callers: []*keelsonv1.TLSCaller{
		{Name: "m2", Address: "10.0.0.2", Connections: 3, Reason: "revoked"},
	}}
	return &keelsonv1.TLSStatusResponse{MemberId: 1, MemberName: "m1", UnixMs: now, Sides: []*keelsonv1.TLSSide{
		{
			Name: "client", Certificates: own,
			TrustedCas: []*keelsonv1.TrustedCA{{Certificate: oldCA}, {Certificate: newCA, Connections: clients}},
			Failures: []*keelsonv1.TLSFailure{
				{
					File: "ca.crt", Error: "a certificate is damaged or incomplete",
					Effect: "the previous CAs stay in force",
				},
			},
		},
		{Name: "peer", Certificates: own, TrustedCas: []*keelsonv1.TrustedCA{{Certificate: newCA}}, Untrusted: peers},
	}}, nil
}

func (o *fakeOperations) ScrubNow(
	_ context.Context,
	r *keelsonv1.ScrubNowRequest,
) (*keelsonv1.ScrubNowResponse, error) {
	o.fake.note("ScrubNow", r)
	return &keelsonv1.ScrubNowResponse{MemberId: fakeMember}, nil
}
