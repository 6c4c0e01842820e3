// Package apitable is the API compatibility table. Each row is a sequence of etcd v3 requests and their
// expected responses, written as text. The rows cover the edge cases of KV, Watch, Lease, Lock, Election
// and health checks, and can run against any server.
//
// # Overview
//
// The rows are in rows/*.txt. [Run] sends each row's requests over gRPC, without clientv3's retries,
// and compares the responses. Two tests use it. TestTable in this package runs the real Keelson binary.
// TestTable in test/compat runs the same rows against etcd 3.7.5, which proves that the expected
// responses match etcd's.
//
// # Reading a row
//
//	== range: a limit shortens the response and sets more, count stays
//	put key:"~a"
//	put key:"~b"
//	range key:"~a" range_end:"~z" limit:1
//	> header{R+2} kvs{key:"~a" create_revision:R+1 mod_revision:R+1 version:1} more:true count:2
//
// A line "== name" begins a row. Lines with # before it are comments. Each other line is a command,
// with a request in the text format of protobuf. An indented line continues the line above. Lines
// that begin with > are the expected responses to the command above. A command without responses must
// succeed.
//
// In requests and responses:
//
//	~      the key prefix of the row: each row has its own. Prefixes ascend, so a row can
//	       also use all keys up to the end of the key space.
//	$R     the revision at the start of the row; also $R+1, $R-1. Responses have R+1
//	       without the dollar.
//	$L1    a lease ID for this row; $x1 is the same in hexadecimal
//	$big(N)          N bytes of x
//	$nest(N)         a success branch with N nested transactions
//	$self            the ID of the member that responds
//	@N{ ... }        the text N times; $i counts from 0
//	header{R+1}      a complete header: the IDs of the member and its cluster, a term, and
//	                 this revision. "bare" after it: only the revision. header{}: an empty
//	                 header.
//	<left>           a remaining TTL below the granted one
//	<chosen>, <hex>  a lease ID from the server, and its text in a key
//	<self>, <url>    the ID of the member that responds, one of its URLs
//	<number>         any number above zero
//
// # Commands
//
//	range put delete txn compact rangestream hashkv          KV
//	grant revoke ttl leases                                  Lease
//	lock unlock campaign proclaim leader resign              Lock, Election
//	health healthlist memberlist status alarm defragment moveleader
//	watch, watch2, keepalive, observe, healthwatch REQUEST   send on a stream, opened at its first use
//	recv STREAM [sorted]     receive as many messages as there are > lines
//	half STREAM              half-close it
//	end STREAM               receive until it ends; > has the status
//	go NAME COMMAND          run a command in the background
//	join NAME                wait for its response
//	abandon NAME             cancel it
//	with KEY="value"         metadata of all calls and streams opened later in the row
//	raw PATH "bytes"         send these bytes as the request of a unary RPC
//	rawstream PATH "bytes"   send these bytes, or nothing, on a stream and half-close it; > has the status
//	http2 PATH KEY="value" ... body="bytes"
//	                         like raw, but with headers that a gRPC library refuses to send; > ok or an error
//
// After a command that sends on a stream, > lines are received as with recv. To check that the server
// sends nothing, a row expects the response to a later request as the stream's next message.
//
// # Settings
//
//	KEELSON_TABLE_TARGET=host:port   run against this server, which must be new, instead of Keelson
//	KEELSON_TABLE_REWRITE=1          write the responses of the server to rows/*.txt; then read the diff
package apitable
