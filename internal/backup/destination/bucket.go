package destination

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// attempts is the maximum number of times that an S3 request is sent if it fails because of
// throttling, a server error or a timeout.
const attempts = 4

// bucket stores objects in S3.
type bucket struct {
	core         *minio.Core
	credentials  *credentialSource
	name, prefix string // prefix is empty or ends with a slash
}

// AtAWS reports whether s is a bucket, and whether its server belongs to AWS.
func AtAWS(s Store) (isBucket, atAWS bool) {
	if d, ok := s.(*deadlineStore); ok {
		s = d.store
	}
	b, isBucket := s.(*bucket)
	return isBucket, isBucket && strings.HasSuffix(strings.TrimSuffix(b.core.EndpointURL().Hostname(), ".cn"), ".amazonaws.com")
}

// openBucket returns the store for path, which has the form BUCKET/PREFIX. Its errors do not quote
// the URL, because the URL could contain a password.
func openBucket(path string, o Options) (*bucket, error) {
	name, prefix, _ := strings.Cut(path, "/")
	if strings.Contains(name, ":") || strings.ContainsAny(path, "@?") {
		return nil, errors.New("an S3 URL contains only bucket and prefix; credentials and the address of the server are separate settings")
	}
	if err := s3utils.CheckValidBucketName(name); err != nil {
		return nil, fmt.Errorf("must be s3://BUCKET/PREFIX: %w", err)
	}
	b := &bucket{name: name}
	for part := range strings.SplitSeq(prefix, "/") {
		if part == "." || part == ".." {
			return nil, errors.New("the prefix of an S3 URL must not contain . or .. as a directory")
		}
		if part != "" {
			b.prefix += part + "/"
		}
	}
	configured := cmp.Or(o.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"))
	endpoint, err := parseEndpoint(cmp.Or(configured, "s3.amazonaws.com"))
	if err != nil {
		return nil, err
	}
	transport, err := newTransport(cmp.Or(o.CAFile, os.Getenv("AWS_CA_BUNDLE")))
	if err != nil {
		return nil, err
	}
	region := cmp.Or(o.Region, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"))
	b.credentials = &credentialSource{file: o.CredentialsFile, region: region, transport: transport}
	b.core, err = minio.NewCore(endpoint.Host, &minio.Options{
		Creds: credentials.New(b.credentials), Secure: endpoint.Scheme == "https", Region: region, MaxRetries: attempts,
		Transport: responseGuard{transport}, BucketLookup: addressForm(o.CredentialsFile),
	})
	if err == nil && configured != "" { // the client would replace a name of AWS with its dual-stack name, which a firewall may block
		b.core.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))
	}
	return b, err
}

// addressForm returns whether requests name the bucket in the host name or in the path. The
// endpoint cannot tell, because the name of a server can begin with the name of a bucket.
func addressForm(credentialsFile string) minio.BucketLookupType {
	profile, _ := loadProfile(configFile(), cmp.Or(credentialsFile, sharedCredentialsFile())) // fromFile reports invalid files
	switch profile["addressing_style"] {
	case "virtual":
		return minio.BucketLookupDNS
	case "path":
		return minio.BucketLookupPath
	}
	return minio.BucketLookupAuto
}

func parseEndpoint(text string) (*url.URL, error) {
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || !namesOnlyServer(u) {
		return nil, errors.New("the S3 endpoint must be https://HOST:PORT or http://HOST:PORT, without credentials and without a bucket")
	}
	return u, nil
}

// namesOnlyServer reports whether u is an HTTP or HTTPS URL without credentials, a path or a query.
func namesOnlyServer(u *url.URL) bool {
	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	hasOtherParts := u.User != nil || len(u.Path) > 1 || u.RawQuery != ""
	return isHTTP && u.Host != "" && !hasOtherParts
}

func (b *bucket) String() string { return strings.TrimSuffix("s3://"+b.name+"/"+b.prefix, "/") }

// maxErrorBytes limits the length of an error message, because a server or a proxy can return a
// whole HTML page as the error.
const maxErrorBytes = 600

// explain converts an error of the S3 client to one short line. It removes the credentials, which
// some servers repeat in their response.
func (b *bucket) explain(err error) error {
	if err == nil {
		return nil
	}
	if foreign, ok := errors.AsType[foreignResponse](err); ok {
		err = foreign // without the long URL
	}
	text := err.Error()
	if response, ok := errors.AsType[minio.ErrorResponse](err); ok {
		text = fmt.Sprintf("%s (%s, HTTP status %d)", text, response.Code, response.StatusCode)
	}
	text = strings.Join(strings.Fields(b.credentials.redact(text)), " ")
	return errors.New(strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], ""))
}

func (b *bucket) List(ctx context.Context, dir, after string) (objects []Object, err error) {
	o := minio.ListObjectsOptions{Prefix: b.prefix + dir, Recursive: true}
	if after != "" {
		o.StartAfter = b.prefix + after
	}
	for {
		part, err := b.listPages(ctx, o)
		objects = append(objects, part...)
		// The client repeats start-after beside the continuation token, which some servers refuse.
		// A new listing that starts after the last name needs no token.
		status := minio.ToErrorResponse(err).StatusCode
		refused := status == http.StatusBadRequest || status == http.StatusNotImplemented
		advanced := len(part) > 0 && b.prefix+part[len(part)-1].Name > o.StartAfter
		switch {
		case err == nil:
			return objects, ctx.Err() // the iterator ends silently if ctx ends
		case after == "" || !refused || !advanced:
			return nil, b.explain(err)
		}
		o.StartAfter = b.prefix + part[len(part)-1].Name
	}
}

// listPages returns the objects of all pages up to the first error.
func (b *bucket) listPages(ctx context.Context, o minio.ListObjectsOptions) (objects []Object, err error) {
	for info := range b.core.ListObjectsIter(ctx, b.name, o) {
		if info.Err != nil {
			return objects, info.Err
		}
		noteProgress(ctx, 0)
		objects = append(objects, Object{Name: strings.TrimPrefix(info.Key, b.prefix), Size: info.Size})
	}
	return objects, nil
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	err := b.core.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		return nil
	}
	return b.explain(err)
}

func (b *bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	body, info, _, err := b.core.GetObject(ctx, b.name, b.prefix+name, minio.GetObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		return nil, missingError{b.explain(err)}
	}
	if err != nil {
		return nil, b.explain(err)
	}
	return &download{ctx: ctx, bucket: b, key: b.prefix + name, body: body, size: info.Size}, nil
}

// missingError is the response of a server that does not have an object.
type missingError struct{ error }

func (missingError) Is(target error) bool { return target == fs.ErrNotExist }

// download reads an object, and continues at the same position after a broken connection.
type download struct {
	ctx          context.Context
	bucket       *bucket
	key          string
	body         io.ReadCloser
	offset, size int64
	failures     int // since the last received byte
}

func (d *download) Read(p []byte) (int, error) {
	for {
		n, err := d.body.Read(p)
		d.offset += int64(n)
		if n > 0 || err == nil {
			d.failures = 0
			return n, nil // after an error, the next call gets it again
		}
		if err == io.EOF && d.offset >= d.size {
			return 0, io.EOF
		}
		d.failures++
		if d.failures < attempts && d.ctx.Err() == nil {
			err = d.resume()
		}
		if err != nil {
			return 0, d.bucket.explain(fmt.Errorf("the download ended after %d of %d bytes: %w", d.offset, d.size, err))
		}
	}
}

func (d *download) resume() error {
	var o minio.GetObjectOptions
	o.Set("Range", fmt.Sprintf("bytes=%d-", d.offset))
	body, info, _, err := d.bucket.core.GetObject(d.ctx, d.bucket.name, d.key, o)
	if err != nil {
		return err
	}
	if info.Size != d.size-d.offset {
		return errors.Join(errors.New("the server cannot continue a download"), body.Close())
	}
	_ = d.body.Close() // it has failed
	d.body = body
	return nil
}

func (d *download) Close() error { return d.body.Close() }
