package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/config"
)

// rootName is the name of the user and the role with all permissions.
const rootName = "root"

func authCommand(c *ctl) *cobra.Command {
	return group("auth <subcommand>", "Enables or disables authentication",
		authEnableCommand(c), authDisableCommand(c), authStatusCommand(c))
}

func authEnableCommand(c *ctl) *cobra.Command {
	return c.bareCommand("enable", "Enables authentication", "auth enable command does not accept any arguments",
		func(ctx context.Context, client *clientv3.Client) error {
			if err := enableAuth(ctx, client); err != nil {
				return err
			}
			_, err := fmt.Fprintln(c.Stdout, "Authentication Enabled")
			return err
		})
}

// enableAuth enables authentication, first granting the root role to the root user if necessary. It cannot
// create the user, because that requires a password.
func enableAuth(ctx context.Context, client *clientv3.Client) error {
	_, err := client.AuthEnable(ctx)
	if !errors.Is(err, rpctypes.ErrRootRoleNotExist) {
		return err
	}
	if _, err := client.RoleAdd(ctx, rootName); err != nil && !errors.Is(err, rpctypes.ErrRoleAlreadyExist) {
		return err
	}
	if _, err := client.UserGrantRole(ctx, rootName, rootName); err != nil {
		return err
	}
	_, err = client.AuthEnable(ctx)
	return err
}

func authDisableCommand(c *ctl) *cobra.Command {
	return c.bareCommand("disable", "Disables authentication", "auth disable command does not accept any arguments",
		func(ctx context.Context, client *clientv3.Client) error {
			if _, err := client.AuthDisable(ctx); err != nil {
				return err
			}
			_, err := fmt.Fprintln(c.Stdout, "Authentication Disabled")
			return err
		})
}

func authStatusCommand(c *ctl) *cobra.Command {
	return c.bareCommand(
		"status",
		"Shows whether authentication is enabled",
		"auth status command does not accept any arguments",
		func(ctx context.Context, client *clientv3.Client) error {
			remote := &authStatusClient{AuthClient: clientv3.RetryAuthClient(client)}
			resp, err := clientv3.NewAuthFromAuthClient(remote, client).AuthStatus(ctx)
			file := strings.Join(remote.trailer.Get(config.AuthFileTrailer), "")
			return c.show(authStatusResult{(*pb.AuthStatusResponse)(resp), file}, err)
		},
	)
}

// authStatusClient keeps the trailer of an AuthStatus response, which etcd's client discards.
type authStatusClient struct {
	pb.AuthClient
	trailer metadata.MD
}

func (a *authStatusClient) AuthStatus(
	ctx context.Context,
	r *pb.AuthStatusRequest,
	opts ...grpc.CallOption,
) (*pb.AuthStatusResponse, error) {
	return a.AuthClient.AuthStatus(ctx, r, append(slices.Clip(opts), grpc.Trailer(&a.trailer))...)
}

type authStatusResult struct {
	resp *pb.AuthStatusResponse
	file string // whether --auth-file is in force; empty if the member does not have the flag
}

func (a authStatusResult) value() any { return a.resp }

func (a authStatusResult) simple(w *simpleWriter) {
	w.printf("Authentication Status: %v\nAuthRevision: %d\n", a.resp.Enabled, a.resp.AuthRevision)
	if a.file != "" {
		w.printf("File: %s\n", a.file)
	}
}

// changeResult is the result of changing a user or a role: a confirmation message and the server's response.
type changeResult struct {
	text string
	resp headed
}

// headed is any response message that has a header.
type headed interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

func changed(resp headed, format string, args ...any) changeResult {
	return changeResult{text: fmt.Sprintf(format, args...), resp: resp}
}

func (a changeResult) value() any             { return a.resp }
func (a changeResult) simple(w *simpleWriter) { w.printf("%s\n", a.text) }
func (a changeResult) fields(w *fieldsWriter) { w.header(a.resp.GetHeader()) }
