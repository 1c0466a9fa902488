package destination

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"io"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// partSize is the size of each part of a multipart upload, and thus of the upload's buffer.
	// With S3's limit of 10,000 parts, an object can have 78 GiB.
	partSize = 8 << 20
	// smallObject is the object size up to which an upload uses a small buffer, instead of
	// allocating partSize bytes.
	smallObject = 256 << 10
	// abortTimeout is the time limit for aborting a failed S3 multipart upload, which deletes the
	// parts that were already sent.
	abortTimeout = 2 * time.Second
)

func (b *bucket) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	u := &upload{ctx: ctx, bucket: b, key: b.prefix + name}
	err := write(u)
	if err == nil {
		err = b.explain(u.finish())
	}
	if err != nil && u.id != "" {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = b.core.AbortMultipartUpload(ctx, b.name, u.key, u.id) // a lifecycle rule of the bucket removes remaining parts
	}
	return err
}

// upload writes one object to an S3 bucket. A small object needs one request. A large one is sent
// in parts, and each part is retried separately.
//
// This is cheaper than minio.Client.PutObject. If the size is unknown, PutObject needs three
// requests and a part-sized buffer even for a small object.
type upload struct {
	ctx    context.Context
	bucket *bucket
	key    string
	buffer []byte
	id     string // of the multipart upload; empty before the first part
	parts  []minio.CompletePart
}

func (u *upload) Write(p []byte) (int, error) {
	if len(u.buffer)+len(p) > smallObject && cap(u.buffer) < partSize {
		u.buffer = append(make([]byte, 0, partSize), u.buffer...)
	}
	for rest := p; len(rest) > 0; {
		if len(u.buffer) == partSize {
			if err := u.sendPart(); err != nil {
				return len(p) - len(rest), u.bucket.explain(err)
			}
		}
		n := min(len(rest), partSize-len(u.buffer))
		u.buffer = append(u.buffer, rest[:n]...)
		rest = rest[n:]
	}
	return len(p), nil
}

// checksums returns the values of the headers Content-MD5 and X-Amz-Content-Sha256. Buckets with S3
// Object Lock require Content-MD5.
func (u *upload) checksums() (md5Base64, sha256Hex string) {
	m, s := md5.Sum(u.buffer), sha256.Sum256(u.buffer)
	return base64.StdEncoding.EncodeToString(m[:]), hex.EncodeToString(s[:])
}

func (u *upload) sendPart() (err error) {
	core, name := u.bucket.core, u.bucket.name
	if u.id == "" {
		u.id, err = core.NewMultipartUpload(u.ctx, name, u.key, minio.PutObjectOptions{})
		if err != nil {
			return err
		}
	}
	o := minio.PutObjectPartOptions{DisableContentSha256: true} // no signed chunks, which some servers lack
	o.Md5Base64, o.Sha256Hex = u.checksums()
	number := len(u.parts) + 1
	part, err := core.PutObjectPart(u.ctx, name, u.key, u.id, number, bytes.NewReader(u.buffer), int64(len(u.buffer)), o)
	if err != nil {
		return err
	}
	u.parts = append(u.parts, minio.CompletePart{PartNumber: number, ETag: part.ETag})
	u.buffer = u.buffer[:0]
	return nil
}

func (u *upload) finish() error {
	core, name := u.bucket.core, u.bucket.name
	if u.id == "" {
		m, s := u.checksums()
		o := minio.PutObjectOptions{DisableContentSha256: true}
		_, err := core.PutObject(u.ctx, name, u.key, bytes.NewReader(u.buffer), int64(len(u.buffer)), m, s, o)
		return err
	}
	if err := u.sendPart(); err != nil {
		return err
	}
	_, err := core.CompleteMultipartUpload(u.ctx, name, u.key, u.id, u.parts, minio.PutObjectOptions{})
	return err
}
