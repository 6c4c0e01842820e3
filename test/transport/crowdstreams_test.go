package transport

import (
	"errors"
	"fmt"
	"io"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

type message = proto.Message

// marshal encodes a valid message.
func marshal(m message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

// ended counts the end of a stream.
func (c *crowd) ended(err error) {
	if err == io.EOF {
		err = nil
	}
	c.recordResult(err)
}

// watch creates a watcher. If the reads argument is set, it reads the events; otherwise it reads nothing after
// the creation response. It does not decode the events, because that would use CPU time.
func (c *crowd) watch(conn *grpc.ClientConn, r *pb.WatchCreateRequest, reads bool, options ...grpc.CallOption) {
	s, err := conn.NewStream(
		c.ctx,
		&grpc.StreamDesc{ClientStreams: true, ServerStreams: true},
		watchWatch,
		append(options, grpc.ForceCodec(discard{}))...)
	if err == nil {
		err = s.SendMsg(marshal(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}))
	}
	if err == nil {
		err = s.RecvMsg(nil)
	}
	if err != nil {
		c.failure.Store(&err)
		return
	}
	if reads {
		go func() {
			for err == nil {
				err = s.RecvMsg(nil)
			}
		}()
	}
}

// watchPuts creates watchers of one key, ten per connection, and puts values of 1 MB to this key.
func (c *crowd) watchPuts(watchers, puts int, read bool, options ...grpc.CallOption) {
	var conn *grpc.ClientConn
	for i := range watchers {
		if i%10 == 0 {
			conn = c.dial()
		}
		c.watch(conn, &pb.WatchCreateRequest{Key: []byte("w")}, read, options...)
	}
	value := text(1 << 20)
	for range puts {
		c.call(c.conn, kvPut, &pb.PutRequest{Key: []byte("w"), Value: value})
	}
	c.linger()
}

func watchLoads() []load {
	return []load{
		{name: "500 unread watchers, 100 puts of 1 MB", run: func(c *crowd) { c.watchPuts(500, 100, false) }},
		{name: "200 watchers, 20 puts of 1 MB", run: func(c *crowd) { c.watchPuts(200, 20, true) }},
		{
			name: "3,000 watchers from revision 1, 300,000 keys",
			fill: filled("w/", 300_000, 100),
			run: func(c *crowd) {
				s, err := pb.NewWatchClient(c.conn).Watch(c.ctx)
				for i := 0; i < 3000 && err == nil; i++ {
					err = s.Send(
						&pb.WatchRequest{
							RequestUnion: &pb.WatchRequest_CreateRequest{
								CreateRequest: &pb.WatchCreateRequest{Key: fmt.Append(nil, "missing", i), StartRevision: 1},
							},
						},
					)
				}
				for i := 0; i < 3000 && err == nil; i++ {
					_, err = s.Recv()
				}
				c.recordResult(err)
				c.linger()
			},
		},
		{
			name: "100 watchers read 300,000 keys from revision 1",
			fill: filled("w/", 300_000, 100),
			run: func(c *crowd) {
				for range 100 {
					c.watch(
						c.dial(),
						&pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: 1, PrevKv: true},
						true,
					)
				}
				c.linger()
			},
		},
		{name: "watchers created and cancelled, 8 clients", run: func(c *crowd) {
			c.repeat(8, func(conn *grpc.ClientConn) {
				s, err := pb.NewWatchClient(conn).Watch(c.ctx)
				for i := int64(1); i <= 2000 && err == nil; i++ {
					err = s.Send(
						&pb.WatchRequest{
							RequestUnion: &pb.WatchRequest_CreateRequest{
								CreateRequest: &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, WatchId: i},
							},
						},
					)
					if err == nil {
						err = s.Send(
							&pb.WatchRequest{
								RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: i}},
							},
						)
					}
				}
				for i := 0; i < 2*2000 && err == nil; i++ { // the member does not end the stream
					_, err = s.Recv()
				}
				c.ended(err)
			})
		}},
		{name: "20,000 watchers of one key, 100 puts", run: func(c *crowd) {
			parallel(20, func(int) {
				s, err := pb.NewWatchClient(c.dial()).Watch(c.ctx)
				for i := 0; i < 1000 && err == nil; i++ {
					err = s.Send(
						&pb.WatchRequest{
							RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("w")}},
						},
					)
				}
				for i := 0; i < 1000 && err == nil; i++ {
					_, err = s.Recv()
				}
				if err != nil {
					c.failure.Store(&err)
				}
				go func() {
					for err == nil {
						_, err = s.Recv()
					}
				}()
			})
			for range 100 {
				c.call(c.conn, kvPut, &pb.PutRequest{Key: []byte("w")})
			}
			c.linger()
		}},
	}
}

// grant creates a lease that outlasts the load, unless another load has created it already.
func (c *crowd) grant(id int64) error {
	_, err := pb.NewLeaseClient(c.conn).LeaseGrant(c.ctx, &pb.LeaseGrantRequest{ID: id, TTL: 9000})
	if errors.Is(err, rpctypes.ErrGRPCLeaseExist) {
		return nil
	}
	return err
}

// leaseLoads returns loads with many leases, and with leases that have many keys.
func leaseLoads() []load {
	const lease, keys = 9, 300_000
	attached := func(c *crowd) error {
		if err := c.grant(lease); err != nil {
			return err
		}
		return c.putMany("l/", keys, 0, lease)
	}
	return []load{
		{name: "lease with 300,000 keys: renewed by 8 users", auth: true, fill: func(c *crowd) error {
			if err := attached(c); err != nil {
				return err
			}
			return c.enableAuth("user", []byte("l/"), []byte("l0"))
		}, run: func(c *crowd) {
			token, err := c.login("user")
			if err != nil {
				c.failure.Store(&err)
				return
			}
			c.as(token).repeat(8, func(conn *grpc.ClientConn) {
				s, err := pb.NewLeaseClient(conn).LeaseKeepAlive(c.ctx)
				for i := 0; i < 20 && err == nil; i++ {
					if err = s.Send(&pb.LeaseKeepAliveRequest{ID: lease}); err == nil {
						_, err = s.Recv()
					}
				}
				c.recordResult(err)
			})
		}},
		{name: "lease with 300,000 keys: asked for, 8 clients", fill: attached, run: func(c *crowd) {
			c.repeat(
				8,
				func(conn *grpc.ClientConn) { c.call(conn, leaseAsk, &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true}) },
			)
		}},
		{name: "lease with 300,000 keys: revoked", fill: attached, run: func(c *crowd) {
			c.call(c.conn, leaseRevoke, &pb.LeaseRevokeRequest{ID: lease})
			c.linger()
		}},
		{name: "50,000 leases that end together", run: func(c *crowd) {
			parallel(64, func(int) {
				for range 50_000 / 64 {
					c.call(c.conn, leaseGrant, &pb.LeaseGrantRequest{TTL: 3})
				}
			})
			c.linger()
		}},
		{name: "lists of 50,000 leases, 8 clients", fill: func(c *crowd) error {
			parallel(64, func(int) {
				for range 50_000 / 64 {
					c.call(c.conn, leaseGrant, &pb.LeaseGrantRequest{TTL: 9000})
				}
			})
			return c.ctx.Err()
		}, run: func(c *crowd) {
			c.repeat(8, func(conn *grpc.ClientConn) { c.call(conn, leaseList, &pb.LeaseLeasesRequest{}) })
		}},
	}
}

// enableAuth enables authentication and logs in as root. It also lets the named user read and write the given range
// of keys. Each password is the same as the user name. Several loads may call it for the same member.
func (c *crowd) enableAuth(user string, from, to []byte) error {
	auth := pb.NewAuthClient(c.conn)
	if err := errors.Join(c.addUser("root", "root"), c.addUser(user, user)); err != nil {
		return err
	}
	allowed := &authpb.Permission{PermType: authpb.READWRITE, Key: from, RangeEnd: to}
	_, err := auth.RoleGrantPermission(c.ctx, &pb.AuthRoleGrantPermissionRequest{Name: user, Perm: allowed})
	if err != nil || c.token != "" {
		return err
	}
	if _, err := auth.AuthEnable(c.ctx, &pb.AuthEnableRequest{}); err != nil {
		return err
	}
	c.token, err = c.login("root")
	return err
}

// addUser adds a user with the given role, unless the user exists. It creates the role if necessary.
func (c *crowd) addUser(name, role string) error {
	auth := pb.NewAuthClient(c.conn)
	_, err := auth.UserAdd(c.ctx, &pb.AuthUserAddRequest{Name: name, Password: name})
	if errors.Is(err, rpctypes.ErrGRPCUserAlreadyExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = auth.RoleAdd(c.ctx, &pb.AuthRoleAddRequest{Name: role})
	if err != nil && !errors.Is(err, rpctypes.ErrGRPCRoleAlreadyExist) {
		return err
	}
	_, err = auth.UserGrantRole(c.ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: role})
	return err
}

// login returns a token for a user that addUser has created.
func (c *crowd) login(name string) (token string, err error) {
	r, err := pb.NewAuthClient(c.conn).Authenticate(c.ctx, &pb.AuthenticateRequest{Name: name, Password: name})
	return r.GetToken(), err
}

// as returns a copy of c whose new gRPC connections send the given token. The copy adds to c's count of responses.
func (c *crowd) as(token string) *crowd {
	other := *c
	other.token = token
	return &other
}

// authLoads returns loads of clients without permissions, and with many users.
func authLoads() []load {
	enabled := func(c *crowd) error { return c.enableAuth("user", []byte("u/"), []byte("u0")) }
	anonymous := func(method string, request message, clients int) func(*crowd) {
		return func(c *crowd) {
			anonymous := c.as("")
			anonymous.repeat(clients, func(conn *grpc.ClientConn) { anonymous.call(conn, method, request) })
		}
	}
	return []load{
		{
			name: "refused puts of 1.4 MB, 16 clients",
			auth: true,
			fill: enabled,
			run:  anonymous(kvPut, &pb.PutRequest{Key: []byte("k"), Value: text(1_400_000)}, 16),
		},
		{
			name: "refused small puts, 64 clients",
			auth: true,
			fill: enabled,
			run:  anonymous(kvPut, &pb.PutRequest{Key: []byte("k")}, 64),
		},
		{
			name: "logins, 64 clients",
			auth: true,
			fill: enabled,
			run:  anonymous(authLogin, &pb.AuthenticateRequest{Name: "user", Password: "user"}, 64),
		},
		{
			name: "logins with a wrong password, 64 clients",
			auth: true,
			fill: enabled,
			run:  anonymous(authLogin, &pb.AuthenticateRequest{Name: "root", Password: "guess"}, 64),
		},
		{
			name: "logins with passwords of 1.9 MB, 60 clients",
			auth: true,
			fill: enabled,
			run:  anonymous(authLogin, &pb.AuthenticateRequest{Name: "root", Password: string(text(1_900_000))}, 60),
		},
		{name: "lists of 3,000 users and roles, 8 clients", auth: true, fill: func(c *crowd) error {
			auth := pb.NewAuthClient(c.conn)
			parallel(32, func(client int) {
				for i := range 3000 / 32 {
					name := fmt.Sprintf("user-%d-%d", client, i)
					auth.UserAdd(c.ctx, &pb.AuthUserAddRequest{Name: name, Options: &authpb.UserAddOptions{NoPassword: true}})
					auth.RoleAdd(c.ctx, &pb.AuthRoleAddRequest{Name: name})
				}
			})
			return enabled(c)
		}, run: func(c *crowd) {
			c.repeat(8, func(conn *grpc.ClientConn) {
				c.call(conn, authUsers, &pb.AuthUserListRequest{})
				c.call(conn, authRoles, &pb.AuthRoleListRequest{})
			})
		}},
		{name: "a role with 3,000 permissions: asked for, used", auth: true, fill: func(c *crowd) error {
			if err := enabled(c); err != nil {
				return err
			}
			auth := pb.NewAuthClient(c.conn)
			parallel(32, func(client int) {
				for i := range 3000 / 32 {
					key := fmt.Appendf(nil, "key-%d-%d", client, i)
					auth.RoleGrantPermission(
						c.ctx,
						&pb.AuthRoleGrantPermissionRequest{Name: "user", Perm: &authpb.Permission{PermType: authpb.READ, Key: key}},
					)
				}
			})
			return c.ctx.Err()
		}, run: func(c *crowd) {
			token, err := c.login("user")
			if err != nil {
				c.failure.Store(&err)
				return
			}
			user := c.as(token)
			user.repeat(8, func(conn *grpc.ClientConn) {
				c.call(c.conn, authRole, &pb.AuthRoleGetRequest{Role: "user"})
				user.call(conn, kvRange, &pb.RangeRequest{Key: []byte("key-1-1")})
				user.call(conn, kvPut, &pb.PutRequest{Key: []byte("u/1")})
			})
		}},
		{name: "roles changed all the time, 4 clients", auth: true, fill: enabled, run: func(c *crowd) {
			c.repeat(4, func(conn *grpc.ClientConn) {
				c.call(conn, "/etcdserverpb.Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "user", Role: "root"})
				c.call(conn, "/etcdserverpb.Auth/UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: "user", Role: "root"})
			})
		}},
	}
}

// lockLoads returns loads that wait for locks and elections. Their messages are encoded by hand,
// because the generated code is part of etcd's server.
func lockLoads() []load {
	field := func(b []byte, n protowire.Number, value []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(b, n, protowire.BytesType), value)
	}
	waiting := func(n int, method string, body []byte) func(*crowd) {
		return func(c *crowd) {
			var conn *grpc.ClientConn
			for i := range n {
				if i%100 == 0 {
					conn = c.dial()
				}
				go func(conn *grpc.ClientConn) { _ = c.send(conn, method, body) }(conn) // ends with the load
			}
			c.linger()
		}
	}
	return []load{
		{
			name: "3,000 clients wait for a lock",
			run:  waiting(3000, "/v3lockpb.Lock/Lock", field(nil, 1, []byte("lock"))),
		},
		{name: "2,000 clients take a lock in turns", run: func(c *crowd) {
			parallel(2000, func(int) {
				lease, err := pb.NewLeaseClient(c.conn).LeaseGrant(c.ctx, &pb.LeaseGrantRequest{TTL: 600})
				if err == nil {
					body := protowire.AppendVarint(
						protowire.AppendTag(field(nil, 1, []byte("lock")), 2, protowire.VarintType),
						uint64(lease.ID),
					)
					err = c.send(c.conn, "/v3lockpb.Lock/Lock", body)
				}
				if err == nil {
					_, err = pb.NewLeaseClient(c.conn).LeaseRevoke(c.ctx, &pb.LeaseRevokeRequest{ID: lease.ID}) // releases the lock
				}
				c.recordResult(err)
			})
		}},
		{
			name: "78 candidates with values of 1.4 MB",
			run:  waiting(78, "/v3electionpb.Election/Campaign", field(field(nil, 1, []byte("election")), 3, text(1_400_000))),
		},
	}
}
