// Package backup tests backup repositories against an in-memory S3 server, and checks that etcd's
// etcdutl can restore a base backup without Keelson. It is a separate module, because the product must
// not depend on either.
package backup
