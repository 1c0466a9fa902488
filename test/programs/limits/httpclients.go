package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// put writes a temporary key, which deleteStepKeys deletes after the current test step.
func (b *badClients) put(ctx context.Context, key, value string) (kv.Revision, error) {
	c, err := client.New(client.Config{Endpoints: []string{b.ClientAddr}, Timeout: timeout})
	if err != nil {
		return 0, err
	}
	defer c.Close()
	b.stepKeys = append(b.stepKeys, kv.Op{Kind: kv.OpDelete, Key: []byte(key)})
	res, err := kv.Put(ctx, c, key, value)
	return res.Revision, err
}

// deleteStepKeys deletes the keys that the method put has written.
func (b *badClients) deleteStepKeys(ctx context.Context) error {
	c, err := client.New(client.Config{Endpoints: []string{b.ClientAddr}, Timeout: timeout})
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Txn(ctx, kv.Txn{Success: b.stepKeys})
	b.stepKeys = nil
	return err
}

// request sends an HTTP request and discards the response. It returns the size of the response and
// the status.
func (b *badClients) request(ctx context.Context, method, path, body string) (size int64, status string, err error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+b.ClientAddr+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	req.Header.Set("Accept", "application/json")
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		for errors.Unwrap(err) != nil { // without the URL and the ports, so that equal errors have the same text
			err = errors.Unwrap(err)
		}
		return 0, "", err
	}
	defer resp.Body.Close()
	var start strings.Builder
	if _, err = io.CopyN(&start, resp.Body, 200); err != nil && !errors.Is(err, io.EOF) {
		return 0, "", err
	}
	size, err = io.Copy(io.Discard, resp.Body)
	status = fmt.Sprint(resp.StatusCode)
	if resp.StatusCode != http.StatusOK {
		status += " " + strings.TrimSpace(start.String())
	}
	return size, status, err
}

// requestAtOnce sends the same HTTP request with n clients at once.
func (b *badClients) requestAtOnce(ctx context.Context, n int, want *regexp.Regexp, method, path, body string) error {
	return b.readAtOnce(ctx, n, want, func(ctx context.Context) (int64, string, error) { return b.request(ctx, method, path, body) })
}

// readGateway reads all keys through the JSON gateway, and then a part that fits into a small
// member.
func (b *badClients) readGateway(ctx context.Context) error {
	const all = `{"key": "YmlnLw==", "range_end": "YmlnMA=="}` // big/ to big0
	const part = `{"key": "YmlnLw==", "range_end": "YmlnMA==", "limit": 100}`
	return errors.Join(
		b.requestAtOnce(ctx, b.readers/2, servedOrTooLarge, http.MethodPost, "/v3/kv/range", all),
		b.requestAtOnce(ctx, b.readers/2, served, http.MethodPost, "/v3/kv/range", part),
	)
}

// readAsJSON requests values as JSON. The values contain only the byte 0x00, which JSON encodes as
// six characters.
func (b *badClients) readAsJSON(ctx context.Context) error {
	if _, err := b.put(ctx, "zeros", string(make([]byte, 8<<20))); err != nil {
		return err
	}
	return errors.Join(
		b.requestAtOnce(ctx, b.readers/4, served, http.MethodGet, "/v1/keys/zeros", ""),
		b.requestAtOnce(ctx, b.readers/4, served, http.MethodGet, "/v1/keys?prefix=zeros", ""),
		b.requestAtOnce(ctx, b.readers/10, served, http.MethodGet, "/v1/keys?prefix=big/", ""),
		b.requestAtOnce(ctx, 4, servedOrTooLarge, http.MethodPost, "/v1/txn", `{"then": [{"get_prefix": "big/"}]}`),
	)
}

// sendManyOperations sends transactions with many empty operations. Each operation is only a few
// bytes in the request, but needs far more memory after the member has decoded it.
func (b *badClients) sendManyOperations(ctx context.Context) error {
	empty := func(n int) string { return `[` + strings.Repeat("{},", n) + `{}]` }
	txn := &pb.TxnRequest{}
	for range 100_000 {
		txn.Compare = append(txn.Compare, &pb.Compare{})
	}
	return errors.Join(
		b.requestAtOnce(ctx, 2, invalid, http.MethodPost, "/v1/txn", `{"then": `+empty(1<<20)+`}`),
		b.requestAtOnce(ctx, b.readers, invalid, http.MethodPost, "/v1/txn", `{"then": `+empty(80_000)+`}`),
		b.requestAtOnce(ctx, b.readers, invalid, http.MethodPost, "/v1/txn", `{"then": `+empty(9_000)+`, "else": `+empty(9_000)+`}`),
		b.requestAtOnce(ctx, b.readers, invalid, http.MethodPost, "/v3/kv/txn", `{"compare": `+empty(80_000)+`}`),
		b.readAtOnce(ctx, b.readers, invalid, func(ctx context.Context) (int64, string, error) {
			return call(ctx, b.ClientAddr, "/etcdserverpb.KV/Txn", txn)
		}),
	)
}

// manyFields returns a JSON object of almost 1 MiB with very short fields. Their names start with
// prefix.
func manyFields(prefix string) string {
	var out strings.Builder
	for i := 0; out.Len() < 1<<20-100; i++ {
		fmt.Fprintf(&out, `"%s%x":0,`, prefix, i)
	}
	return "{" + out.String() + `"last":0}`
}

// evaluateConditions stores JSON values that need much memory when they are decoded. It then sends
// many concurrent queries whose filters make the member decode these values.
func (b *badClients) evaluateConditions(ctx context.Context) error {
	if _, err := b.put(ctx, "objects", `{"a":[`+strings.Repeat(`{"":0},`, 140_000)+`{}]}`); err != nil {
		return err
	}
	for i := range 20 {
		if _, err := b.put(ctx, fmt.Sprint("fields/", i), manyFields(fmt.Sprint(i, "."))); err != nil {
			return err
		}
	}
	const where = "len(a) == len(value.a) + 1"
	return errors.Join(
		b.requestAtOnce(ctx, b.readers/5, served, http.MethodGet, "/v1/keys?prefix=objects&where="+url.QueryEscape(where), ""),
		b.readAtOnce(ctx, b.readers/5, served, b.find(kv.Range{Key: []byte("objects")}, where)),
		// These queries take turns. Together, they can take longer than an HTTP request may.
		b.readAtOnce(ctx, 4, served, b.find(kv.Range{Key: []byte("fields/"), End: []byte("fields0")}, "last == 1")),
	)
}

// find returns a read with a filter, by a new Go client.
func (b *badClients) find(keys kv.Range, where string) read {
	return func(ctx context.Context) (int64, string, error) {
		c, err := client.New(client.Config{Endpoints: []string{b.ClientAddr}, Timeout: timeout})
		if err != nil {
			return 0, "", err
		}
		defer c.Close()
		_, err = c.Find(ctx, keys, where)
		return 0, "0", err
	}
}

// patchValues sends HTTP PATCH requests for two JSON values: one with very many fields, and one
// with deeply nested objects.
func (b *badClients) patchValues(ctx context.Context) error {
	nested := func(inner string) string { return strings.Repeat(`{"a":`, 90) + inner + strings.Repeat("}", 90) }
	_, err := b.put(ctx, "patch/fields", manyFields(""))
	if err != nil {
		return err
	}
	if _, err = b.put(ctx, "patch/nested", nested(`{"text":"`+strings.Repeat("x", 4<<20)+`"}`)); err != nil {
		return err
	}
	return errors.Join(
		b.requestAtOnce(ctx, b.readers, served, http.MethodPatch, "/v1/keys/patch/fields", `{"last":1}`),
		b.requestAtOnce(ctx, 2, served, http.MethodPatch, "/v1/keys/patch/nested", nested(`{"b":1}`)),
	)
}
