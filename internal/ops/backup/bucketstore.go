package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"keelson/internal/base/vfs"
)

const (
	defaultPartBytes = 16 << 20
	maxCABytes       = 1 << 20
)

// bucketStore keeps objects in an S3 bucket. The client retries after temporary errors, up to 10
// times, with exponential backoff and jitter.
type bucketStore struct {
	client       minio.Core
	credentials  *credentials.Credentials
	bucket       string
	prefix       string // empty, or ends with a slash
	sse          encrypt.ServerSide
	storageClass string
	partBytes    int64
}

func newBucketStore(u *url.URL, o Outside) (Store, error) {
	s := &bucketStore{bucket: u.Host, prefix: strings.Trim(u.Path, "/")}
	s.partBytes = cmp.Or(o.PartBytes, defaultPartBytes)
	if s.prefix != "" {
		s.prefix += "/"
	}
	endpoint, connections := "https://s3.amazonaws.com", newTransport(o.Clock)
	lookup, region, sse, keyID := minio.BucketLookupAuto, "", "", ""
	for name, values := range u.Query() {
		switch value := values[0]; name {
		case "endpoint":
			endpoint = value
		case "region":
			region = value
		case "path-style":
			lookup = minio.BucketLookupDNS
			if value == "true" {
				lookup = minio.BucketLookupPath
			}
		case "ca-file":
			pem, err := vfs.ReadFile(o.FS, value, maxCABytes)
			if err != nil {
				return nil, fmt.Errorf("backup URL: ca-file: %w", err)
			}
			connections.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: x509.NewCertPool()}
			if !connections.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem) {
				return nil, fmt.Errorf("backup URL: ca-file %s has no certificate", value)
			}
		case "sse":
			sse = value
		case "sse-key-id":
			keyID = value
		case "storage-class":
			s.storageClass = value
		default:
			return nil, fmt.Errorf(
				"backup URL: unknown option %q; use endpoint, region, path-style, ca-file, sse, sse-key-id or storage-class",
				name,
			)
		}
	}
	var err error
	switch {
	case s.bucket == "" || u.User != nil || strings.Contains(s.bucket, ":"): // a password may have a slash
		return nil, errors.New("backup URL: it must be s3://BUCKET/PREFIX, without credentials")
	case sse == "AES256" && keyID == "":
		s.sse = encrypt.NewSSE()
	case sse == "aws:kms":
		s.sse, err = encrypt.NewSSEKMS(keyID, nil)
	case sse != "" || keyID != "":
		err = errors.New("sse is AES256, or aws:kms with sse-key-id")
	}
	if err != nil {
		return nil, fmt.Errorf("backup URL: %w", err)
	}
	at, err := url.Parse(endpoint)
	if err != nil || at.Scheme != "https" && at.Scheme != "http" || at.Host == "" || strings.Trim(at.Path, "/") != "" {
		return nil, errors.New("backup URL: endpoint must be https://HOST:PORT")
	}
	s.credentials = credentials.NewChainCredentials([]credentials.Provider{
		&credentials.EnvAWS{},
		&credentials.FileAWSCredentials{},
		&credentials.IAM{Client: &http.Client{Transport: connections}},
	})
	client, err := minio.New(at.Host, &minio.Options{
		Creds: s.credentials, Secure: at.Scheme == "https", Transport: connections, Region: region, BucketLookup: lookup,
	})
	if err != nil {
		return nil, fmt.Errorf("backup URL: %w", err)
	}
	s.client.Client = client
	return s, nil
}

func (s *bucketStore) String() string {
	return "s3://" + s.bucket + "/" + strings.TrimSuffix(s.prefix, "/")
}

// failed adds the store, the object or the missing permission to an error.
func (s *bucketStore) failed(permission, name string, err error) error {
	var e minio.ErrorResponse
	if !errors.As(err, &e) {
		return fmt.Errorf("%s: %s: %w", s, path.Base(name), err)
	}
	switch {
	case e.Code == minio.NoSuchKey:
		return &fs.PathError{Op: "get", Path: s.String() + "/" + name, Err: fs.ErrNotExist}
	case e.Code == "InvalidObjectState":
		return fmt.Errorf("%s: %w", s, errArchived)
	case e.StatusCode == http.StatusForbidden && e.Code == minio.AccessDenied:
		if c, cerr := s.credentials.GetWithContext(nil); cerr == nil && c.SignerType.IsAnonymous() {
			err = errors.New(
				"no credentials were found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, " +
					"write the shared credentials file, or give this machine a role",
			)
		}
		return &PermissionError{s.String(), permission, err}
	}
	return fmt.Errorf("%s: %s: %s: %w", s, permission, e.Code, err)
}

// Put implements Store. An object that fits in one part is sent in a single request.
func (s *bucketStore) Put(ctx context.Context, name string, r io.Reader) (int64, error) {
	counted := &countingReader{r: r}
	var first bytes.Buffer
	if _, err := io.CopyN(&first, counted, s.partBytes+1); err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	o := minio.PutObjectOptions{
		PartSize:             uint64(s.partBytes),
		SendContentMd5:       true,
		ServerSideEncryption: s.sse,
		StorageClass:         s.storageClass,
	}
	size, body := int64(first.Len()), io.Reader(bytes.NewReader(first.Bytes())) // can be read again for a retry
	if size > s.partBytes {
		size, body = -1, io.MultiReader(body, counted)
		// With Content-MD5, the client would send Google the whole object in one request.
		o.SendContentMd5 = !s3utils.IsGoogleEndpoint(*s.client.EndpointURL())
	}
	if _, err := s.client.Client.PutObject(ctx, s.bucket, s.prefix+name, body, size, o); err != nil {
		return 0, s.failed("s3:PutObject", name, err)
	}
	return counted.n, nil
}

// countingReader counts the bytes that were read.
type countingReader struct {
	r io.Reader
	n int64
}

func (c *countingReader) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.n += int64(n)
	return n, err
}

// Get implements Store.
func (s *bucketStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	o := &bucketObject{s: s, ctx: ctx, name: name}
	return o, o.open()
}

// bucketObject reads an object. If the connection breaks, it resumes reading on a new connection.
type bucketObject struct {
	s        *bucketStore
	ctx      context.Context
	name     string
	body     io.ReadCloser
	off, was int64 // off is the offset of the next byte; was is the value of off at the last open
	etag     string
}

func (o *bucketObject) open() error {
	var opts minio.GetObjectOptions
	if o.off > 0 {
		if err := errors.Join(opts.SetRange(o.off, 0), opts.SetMatchETag(o.etag)); err != nil {
			return err
		}
	}
	body, info, _, err := o.s.client.GetObject(o.ctx, o.s.bucket, o.s.prefix+o.name, opts)
	if err != nil {
		return o.s.failed("s3:GetObject", o.name, err)
	}
	o.body, o.was, o.etag = body, o.off, info.ETag
	return nil
}

func (o *bucketObject) Read(b []byte) (int, error) {
	n, err := o.body.Read(b)
	o.off += int64(n)
	if err == nil || errors.Is(err, io.EOF) || o.off == o.was || o.ctx.Err() != nil {
		return n, err
	}
	_ = o.body.Close()
	return n, o.open()
}

func (o *bucketObject) Close() error { return o.body.Close() }

// List implements Store.
func (s *bucketStore) List(ctx context.Context, prefix string) (all []Object, err error) {
	opts := minio.ListObjectsOptions{Prefix: s.prefix + prefix, Recursive: true}
	for o := range s.client.Client.ListObjectsIter(ctx, s.bucket, opts) {
		switch {
		case o.Err != nil:
			return nil, s.failed("s3:ListBucket", prefix, o.Err)
		case len(all) >= MaxObjects:
			return nil, tooManyObjects(s)
		case !strings.HasSuffix(o.Key, "/"): // Some stores and tools create markers for directories.
			all = append(all, Object{strings.TrimPrefix(o.Key, s.prefix), o.Size})
		}
	}
	// The iterator ends without an error if the context is canceled.
	if err := context.Cause(ctx); err != nil {
		return nil, s.failed("s3:ListBucket", prefix, err)
	}
	return all, nil
}

// Delete implements Store.
func (s *bucketStore) Delete(ctx context.Context, name string) error {
	if err := s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{}); err != nil {
		return s.failed("s3:DeleteObject", name, err)
	}
	return nil
}
